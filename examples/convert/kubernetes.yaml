# Kubernetes manifests for berth job convert. The cluster needs OVN and haproxy.
#
#   berth image build -tag app:1 nginx redis-server curl
#   berth job convert examples/convert/kubernetes.yaml > visits.hcl
#   berth apply -f visits.hcl
apiVersion: v1
kind: Secret
metadata: {name: redis}
stringData: {password: change-me}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  selector:
    matchLabels: {app: redis}
  template:
    metadata:
      labels: {app: redis}
    spec:
      containers:
        - name: redis
          image: images.berth/default/app:1
          command: [redis-server, --dir, /data, --appendonly, "yes", --requirepass, $(PASSWORD)]
          env:
            - name: PASSWORD
              valueFrom: {secretKeyRef: {name: redis, key: password}}
          readinessProbe: {tcpSocket: {port: 6379}}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        resources:
          requests: {storage: 512Mi}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  clusterIP: None
  selector: {app: redis}
  ports: [{port: 6379}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  nginx.conf: |
    daemon off;
    pid /tmp/nginx.pid;
    events {}
    http {
      access_log off;
      client_body_temp_path /tmp/body;
      proxy_temp_path /tmp/proxy;
      fastcgi_temp_path /tmp/fastcgi;
      uwsgi_temp_path /tmp/uwsgi;
      scgi_temp_path /tmp/scgi;
      server { listen 8080; root /srv; }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      initContainers:
        - name: count
          image: images.berth/default/app:1
          command: [sh, -c, "until redis-cli -h redis-0.redis.default.svc.cluster.local incr visits >/work/count; do sleep 1; done"]
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: redis, key: password}}
          volumeMounts: [{name: work, mountPath: /work}]
        - name: render
          image: images.berth/default/app:1
          command: [sh, -c, 'mkdir -p /work/site && echo "$(POD) is visit $(cat /work/count)" >/work/site/index.html']
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          volumeMounts: [{name: work, mountPath: /work}]
      containers:
        - name: nginx
          image: images.berth/default/app:1
          command: [nginx, -e, stderr, -c, /config/nginx.conf]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {port: http}}
          volumeMounts:
            - {name: work, mountPath: /srv, subPath: site, readOnly: true}
            - {name: config, mountPath: /config}
            - {name: redis, mountPath: /config/redis}
            - {name: work, mountPath: /config/state/count, subPath: count}
      volumes:
        - {name: work, emptyDir: {}}
        - {name: config, configMap: {name: nginx}}
        - {name: redis, secret: {secretName: redis}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: visits}
spec:
  rules:
    - host: visits.example
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {name: web, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: redis}
spec:
  podSelector:
    matchLabels: {app: redis}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: web}
      ports: [{port: 6379}]
