# Three core nodes and two edge nodes:
#
#   kubectl apply -f cluster/kubernetes/namespace.yaml
#   cluster/kubernetes/secrets.sh | kubectl apply -f -
#   kubectl apply -f cluster/kubernetes/tiebeam.yaml
#
# Build the image with `make image`, push it to your container registry, and set its name below.
apiVersion: v1
kind: Service
metadata:
  name: core
  namespace: tiebeam
spec:
  # Gives each pod a name of its own, core-1.core, also before it is ready: the nodes find each other by it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
  ports:
    - { name: quic, port: 4400, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: edge
  namespace: tiebeam
spec:
  # Gives each pod a name of its own, edge-11.edge, also before it is ready: the nodes find each other by it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: edge }
  ports:
    - { name: quic, port: 4400, protocol: UDP }
---
# The dashboard of any node that is ready: kubectl --namespace tiebeam port-forward service/dashboard 4000
apiVersion: v1
kind: Service
metadata:
  name: dashboard
  namespace: tiebeam
spec:
  selector: { app.kubernetes.io/name: tiebeam }
  ports:
    - { name: http, port: 4000, targetPort: http }
---
# Maintenance evicts at most one core node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: core
  namespace: tiebeam
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
---
# Core nodes keep the data and vote.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: core
  namespace: tiebeam
  labels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
spec:
  serviceName: core
  replicas: 3
  # Needs Kubernetes 1.28, as does the label with the pod's number.
  ordinals: { start: 1 }
  # None of them is ready before a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4000"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A node hands over what it leads before it stops.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: core }
      containers:
        - name: node
          image: tiebeam:latest
          args: [node, run]
          env:
            - name: TIEBEAM_NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: TIEBEAM_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: TIEBEAM_NODE_ROLE, value: core }
            - { name: TIEBEAM_NODE_DIR, value: /var/lib/tiebeam/data }
            - { name: TIEBEAM_LISTEN_HTTP, value: "0.0.0.0:4000" }
            - { name: TIEBEAM_TLS_CA, value: /certificates/ca.pem }
            - { name: TIEBEAM_TLS_CERT, value: /certificates/$(TIEBEAM_NODE_NAME).pem }
            - { name: TIEBEAM_TLS_KEY, value: /certificates/$(TIEBEAM_NODE_NAME).key }
            - { name: TIEBEAM_CLUSTER_NAME, value: kubernetes }
            - name: TIEBEAM_CLUSTER_COOKIE
              valueFrom: { secretKeyRef: { name: core-certificates, key: cookie } }
            - { name: TIEBEAM_CLUSTER_CORES, value: "1=core-1.core:4400,2=core-2.core:4400,3=core-3.core:4400" }
          ports:
            - { name: http, containerPort: 4000 }
            - { name: quic, containerPort: 4400, protocol: UDP }
          readinessProbe:
            httpGet: { path: /api/health, port: http }
            periodSeconds: 5
          # Fails only if nothing but a restart can help the node.
          livenessProbe:
            httpGet: { path: /api/live, port: http }
            initialDelaySeconds: 30
            periodSeconds: 10
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/tiebeam }
            - { name: certificates, mountPath: /certificates, readOnly: true }
      volumes:
        - name: certificates
          secret: { secretName: core-certificates, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
# Edge nodes host applications. Add more by `replicas`, and their certificates by secrets.sh.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: edge
  namespace: tiebeam
  labels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: edge }
spec:
  serviceName: edge
  replicas: 2
  # Needs Kubernetes 1.28, as does the label with the pod's number.
  ordinals: { start: 11 }
  selector:
    matchLabels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: edge }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tiebeam, app.kubernetes.io/component: edge }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "4000"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A node hands over what it leads before it stops.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: node
          image: tiebeam:latest
          args: [node, run]
          env:
            - name: TIEBEAM_NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: TIEBEAM_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: TIEBEAM_NODE_ROLE, value: edge }
            - { name: TIEBEAM_NODE_DIR, value: /var/lib/tiebeam/data }
            - { name: TIEBEAM_LISTEN_HTTP, value: "0.0.0.0:4000" }
            - { name: TIEBEAM_TLS_CA, value: /certificates/ca.pem }
            - { name: TIEBEAM_TLS_CERT, value: /certificates/$(TIEBEAM_NODE_NAME).pem }
            - { name: TIEBEAM_TLS_KEY, value: /certificates/$(TIEBEAM_NODE_NAME).key }
            - { name: TIEBEAM_CLUSTER_NAME, value: kubernetes }
            - name: TIEBEAM_CLUSTER_COOKIE
              valueFrom: { secretKeyRef: { name: edge-certificates, key: cookie } }
            - { name: TIEBEAM_CLUSTER_CORES, value: "1=core-1.core:4400,2=core-2.core:4400,3=core-3.core:4400" }
          ports:
            - { name: http, containerPort: 4000 }
            - { name: quic, containerPort: 4400, protocol: UDP }
          readinessProbe:
            httpGet: { path: /api/health, port: http }
            periodSeconds: 5
          # Fails only if nothing but a restart can help the node.
          livenessProbe:
            httpGet: { path: /api/live, port: http }
            initialDelaySeconds: 30
            periodSeconds: 10
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/tiebeam }
            - { name: certificates, mountPath: /certificates, readOnly: true }
      volumes:
        - name: certificates
          secret: { secretName: edge-certificates, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 1Gi } }
