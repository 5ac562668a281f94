# A cluster of three nodes. The Secret "shop" has the secret of the cluster:
#   npx --no-install conclave secret | kubectl create secret generic shop --from-file=secret=/dev/stdin
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
data:
  cluster.config.json: |
    {
      "cluster": "shop",
      "nodes": [
        { "id": "shop-0", "url": "ws://shop-0.shop:7101", "host": "0.0.0.0" },
        { "id": "shop-1", "url": "ws://shop-1.shop:7101", "host": "0.0.0.0" },
        { "id": "shop-2", "url": "ws://shop-2.shop:7101", "host": "0.0.0.0" }
      ]
    }
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  clusterIP: None
  publishNotReadyAddresses: true # Nodes have to find each other before they are ready.
  selector: { app: shop }
  ports: [{ name: conclave, port: 7101 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: shop }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  serviceName: shop
  replicas: 3
  podManagementPolicy: Parallel # No pod is ready without a majority, so Kubernetes has to start all at once.
  selector:
    matchLabels: { app: shop }
  template:
    metadata:
      labels: { app: shop }
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: shop }
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: conclave
          image: shop # The name of your image in its registry.
          args: [node, --id, $(POD_NAME), --data-dir, /data]
          # Use these arguments after the first start. Then new pods join the cluster, and so do pods that have lost their disk.
          # args: [node, --id, $(POD_NAME), --data-dir, /data, --host, 0.0.0.0, --url, "ws://$(POD_NAME).shop:7101",
          #   --join, "ws://shop-0.shop:7101", --join, "ws://shop-1.shop:7101"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CONCLAVE_SECRET
              valueFrom:
                secretKeyRef: { name: shop, key: secret }
          ports: [{ name: conclave, containerPort: 7101 }]
          # Loading the data at the start may take minutes. Nothing listens before.
          startupProbe:
            httpGet: { path: /livez, port: conclave, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: conclave, scheme: HTTPS }
            timeoutSeconds: 5
          # A node is ready once it has caught up and votes. A rolling update stops the next pod only then.
          readinessProbe:
            httpGet: { path: /readyz, port: conclave, scheme: HTTPS }
            periodSeconds: 2
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /app/cluster.config.json, subPath: cluster.config.json }
      volumes:
        - name: config
          configMap: { name: shop }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # A third of this becomes the disk quota, which limits the backlog of jobs.
          requests: { storage: 10Gi }
