# Apply this only to restore a backup: a pod that copies one to a new volume for shop-0. All data of the cluster is replaced.
#   kubectl scale statefulset shop --replicas=0
#   kubectl delete persistentvolumeclaims --selector app=shop
#   kubectl apply -f kubernetes-restore.yaml && kubectl wait --for=condition=Ready pod/shop-restore
#   kubectl exec shop-restore -- ls -l /backups
#   kubectl exec shop-restore -- cp /backups/FILE /data/restore.backup  # Or: kubectl cp FILE shop-restore:/data/restore.backup
#   kubectl delete pod shop-restore
#   kubectl set env statefulset/shop CONCLAVE_RESTORE=/data/restore.backup
#   kubectl scale statefulset shop --replicas=3
# When all pods are ready:
#   kubectl set env statefulset/shop CONCLAVE_RESTORE-
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-shop-0 # The StatefulSet uses the claim with this name.
  labels: { app: shop }
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi }
---
apiVersion: v1
kind: Pod
metadata:
  name: shop-restore
spec:
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      image: shop # The same image as in kubernetes.yaml.
      command: [sleep, infinity]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: backups, mountPath: /backups, readOnly: true }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-shop-0 }
    - name: backups
      persistentVolumeClaim: { claimName: shop-backup }
