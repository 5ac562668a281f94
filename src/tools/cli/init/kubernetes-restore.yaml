# Apply this only after a disaster: a pod that prepares the volume of shop-0 while the cluster is stopped.
# It also mounts the volume of the backups. If that is in another zone, or does not attach, remove it from this file.
#
# To restore a backup, which replaces all data of the cluster:
#   kubectl scale statefulset shop --replicas=0
#   kubectl delete persistentvolumeclaims --ignore-not-found data-shop-0
#   kubectl apply -f kubernetes-backup.yaml -f kubernetes-restore.yaml
#   kubectl wait --for=condition=Ready --timeout=5m pod/shop-restore
#   kubectl exec shop-restore -- ls -l /backups
#   kubectl cp FILE shop-restore:/backups  # Only if the backup is not there.
#   kubectl exec shop-restore -- node_modules/.bin/conclave bootstrap --id shop-0 --data-dir /data \
#     --restore /backups/FILE
#   kubectl delete pod shop-restore
#   kubectl delete persistentvolumeclaims --selector app=shop --field-selector 'metadata.name!=data-shop-0'
#   kubectl scale statefulset shop --replicas=3
#
# To force a new cluster from the data of shop-1, if that of the others is lost for good:
#   kubectl scale statefulset shop --replicas=0 && kubectl wait --for=delete --timeout=5m pod/shop-1
#   sed s/data-shop-0/data-shop-1/ kubernetes-restore.yaml | kubectl apply -f -
#   kubectl wait --for=condition=Ready --timeout=5m pod/shop-restore
#   kubectl exec shop-restore -- node_modules/.bin/conclave bootstrap --id shop-1 --data-dir /data \
#     --force-new-cluster shop-1
#   kubectl delete pod shop-restore
#   kubectl delete persistentvolumeclaims --selector app=shop --field-selector 'metadata.name!=data-shop-1'
#   kubectl scale statefulset shop --replicas=3
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-shop-0 # The StatefulSet uses the claim with this name.
  labels: { app: shop }
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi } # The same as in kubernetes.yaml.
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
        - { name: backups, mountPath: /backups }
        - { name: config, mountPath: /app/cluster.config.json, subPath: cluster.config.json }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: data-shop-0 }
    - name: backups
      persistentVolumeClaim: { claimName: shop-backup }
    - name: config
      configMap: { name: shop }
