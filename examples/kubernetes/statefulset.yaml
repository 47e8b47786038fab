# For a cluster of the pack "kubernetes" with a node pool: a web server whose files are on a Berth volume, behind a Berth load balancer.
#
#   kubectl apply -f statefulset.yaml
#   kubectl exec store-0 -- sh -c 'echo hello > /data/index.html'
#   kubectl get service store
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  serviceName: store
  selector:
    matchLabels: {app: store}
  template:
    metadata:
      labels: {app: store}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: busybox:1.37
          command: [busybox, httpd, -f, -p, "8080", -h, /data]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 128Mi}
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec:
  type: LoadBalancer
  selector: {app: store}
  ports: [{port: 80, targetPort: 8080}]
