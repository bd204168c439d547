{{- $kind := ternary "ClusterRole" "Role" .Values.allNamespaces -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tiebeam-operator
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: tiebeam-operator
  {{- if not .Values.allNamespaces }}
  namespace: {{ .Release.Namespace }}
  {{- end }}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: tiebeam-operator
  {{- if not .Values.allNamespaces }}
  namespace: {{ .Release.Namespace }}
  {{- end }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: tiebeam-operator }
subjects:
  - { kind: ServiceAccount, name: tiebeam-operator, namespace: {{ .Release.Namespace }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: tiebeam-operator-election
  namespace: {{ .Release.Namespace }}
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: tiebeam-operator-election
  namespace: {{ .Release.Namespace }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: tiebeam-operator-election }
subjects:
  - { kind: ServiceAccount, name: tiebeam-operator, namespace: {{ .Release.Namespace }} }
