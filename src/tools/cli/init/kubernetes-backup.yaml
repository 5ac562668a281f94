# A backup every six hours. Each is tested, and the newest 28 are kept.
# The volume may be lost together with those of the nodes: copy the backups elsewhere, for example with --exec.
#
# To save a backup now:
#   kubectl create job shop-backup-now --from=cronjob/shop-backup
#   kubectl wait --for=condition=Complete --timeout=10m job/shop-backup-now
#   kubectl logs job/shop-backup-now && kubectl delete job shop-backup-now
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shop-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # This must hold 29 backups, each with all waiting jobs. For a large backlog, raise this or lower --keep.
    requests: { storage: 10Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: shop-backup
spec:
  schedule: "0 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 7200 # A job that hangs would prevent all later ones.
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: shop # The same image as in kubernetes.yaml.
              args: [backup, --to, /data, --keep, "28"]
              env:
                - name: CONCLAVE_SECRET
                  valueFrom:
                    secretKeyRef: { name: shop, key: secret }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: data, mountPath: /data }
                - { name: config, mountPath: /app/cluster.config.json, subPath: cluster.config.json }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: shop-backup }
            - name: config
              configMap: { name: shop }
