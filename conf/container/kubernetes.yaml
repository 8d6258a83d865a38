# For installations without Helm; the chart in the directory `chart` offers more.
#
# Two pgbalancers as the service "postgres" of a Kubernetes cluster. They follow whoever promotes standbys there, and promote nobody
# themselves: backend_flagN. Before:
#
#     kubectl create secret generic pgbalancer --from-literal=password=...    # of the role postgres
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pgbalancer
spec:
  replicas: 2
  minReadySeconds: 15
  selector:
    matchLabels: {app: pgbalancer}
  template:
    metadata:
      labels: {app: pgbalancer}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      terminationGracePeriodSeconds: 90
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: pgbalancer
          image: pgbalancer:5.1.0
          env:
            - {name: PGBALANCER_CONF_BACKEND_HOSTNAME0, value: db-0.db}
            - {name: PGBALANCER_CONF_BACKEND_FLAG0, value: DISALLOW_TO_FAILOVER}
            - {name: PGBALANCER_CONF_BACKEND_HOSTNAME1, value: db-1.db}
            - {name: PGBALANCER_CONF_BACKEND_FLAG1, value: DISALLOW_TO_FAILOVER}
            - {name: PGBALANCER_CONF_HEALTH_CHECK_USER, value: postgres}
            - {name: PGBALANCER_CONF_HEALTH_CHECK_PASSWORD_FILE, value: /etc/pgbalancer/secret/password}
            - {name: PGBALANCER_CONF_AUTH_USER, value: postgres}
            - {name: PGBALANCER_CONF_AUTH_PASSWORD_FILE, value: /etc/pgbalancer/secret/password}
            - {name: PGBALANCER_CONF_READ_YOUR_WRITES, value: strict}
            - {name: PGBALANCER_CONF_PEERS_VIA_DATABASE, value: "on"}
            - {name: PGBALANCER_CONF_NUM_INIT_CHILDREN, value: "2"}
            # The four pods of a rollout fit max_connections = 100.
            - {name: PGBALANCER_CONF_MAX_POOL, value: "8"}
            - {name: PGBALANCER_CONF_CONNECTION_LIFE_TIME, value: "30"}
            - {name: PGBALANCER_CONF_RELOAD_CHANGED_SECRETS, value: "on"}
            # Probes and Prometheus come from elsewhere. Changes are accepted from within the container only.
            - {name: PGBALANCER_CONF_REST_API_HOSTNAME, value: "*"}
          ports:
            - {name: postgres, containerPort: 9999}
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /api/v1/health/live, port: http}
          readinessProbe:
            httpGet: {path: /api/v1/health/accepting, port: http}
            periodSeconds: 5
          lifecycle:
            preStop: # new clients go elsewhere first; then sessions end between their transactions, and the rest after a minute
              exec: {command: [sh, -c, "sleep 5; pgbalancer stop -m smart -t 60 || pgbalancer stop -m fast"]}
          resources:
            requests: {cpu: 500m, memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/pgbalancer}
            - {name: secret, mountPath: /etc/pgbalancer/secret, readOnly: true}
      volumes:
        - name: state
          emptyDir: {}
        - name: secret
          secret: {secretName: pgbalancer}
---
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  selector: {app: pgbalancer}
  ports:
    - {name: postgres, port: 5432, targetPort: postgres}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pgbalancer
spec:
  minAvailable: 1
  selector:
    matchLabels: {app: pgbalancer}
