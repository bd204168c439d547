---
# Source: tiebeam-operator/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tiebeam-operator
  namespace: tiebeam
---
# Source: tiebeam-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tiebeam-operator
  namespace: tiebeam
rules:
  - apiGroups: [tiebeam.dev]
    resources: [tiebeampools, tiebeambackups]
    verbs: [get, list, watch]
  # Patches add and remove finalizers.
  - apiGroups: [tiebeam.dev]
    resources: [tiebeamclusters, tiebeamtopics, tiebeamworkflows, tiebeamusers]
    verbs: [get, list, watch, patch]
  - apiGroups: [tiebeam.dev]
    resources:
      [tiebeamclusters/status, tiebeampools/status, tiebeambackups/status, tiebeamtopics/status, tiebeamworkflows/status, tiebeamusers/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, create, update, delete]
  - apiGroups: [""]
    resources: [secrets, services]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Source: tiebeam-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tiebeam-operator-election
  namespace: tiebeam
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [tiebeam-operator]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
---
# Source: tiebeam-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tiebeam-operator
  namespace: tiebeam
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: tiebeam-operator }
subjects:
  - { kind: ServiceAccount, name: tiebeam-operator, namespace: tiebeam }
---
# Source: tiebeam-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tiebeam-operator-election
  namespace: tiebeam
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: tiebeam-operator-election }
subjects:
  - { kind: ServiceAccount, name: tiebeam-operator, namespace: tiebeam }

---
# Source: tiebeam-operator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tiebeam-operator
  namespace: tiebeam
  labels: { app.kubernetes.io/name: tiebeam-operator }
spec:
  replicas: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tiebeam-operator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tiebeam-operator }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
    spec:
      serviceAccountName: tiebeam-operator
      enableServiceLinks: false
      imagePullSecrets: []
      nodeSelector: {}
      tolerations: []
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: operator
          image: "tiebeam-operator:latest"
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          ports:
            - { name: metrics, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /healthz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          resources: {"limits":{"memory":"256Mi"},"requests":{"cpu":"10m","memory":"32Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
