# Three cores, a topic, a workflow and a user. `kubectl explain tiebeamcluster.spec` describes all fields.
apiVersion: tiebeam.dev/v1alpha1
kind: TiebeamCluster
metadata:
  name: shop
spec:
  # `make image` builds this one. Name your registry's copy if your machines pull images.
  image: tiebeam:latest
  imagePullPolicy: IfNotPresent
  cores:
    replicas: 3
    storage: { size: 10Gi }
  listeners:
    kafka: {}
  settings:
    kafka: { require_sign_in: true }
---
apiVersion: tiebeam.dev/v1alpha1
kind: TiebeamTopic
metadata:
  name: orders
spec:
  cluster: shop
  partitions: 3
  settings:
    retention.ms: 604800000
---
apiVersion: tiebeam.dev/v1alpha1
kind: TiebeamWorkflow
metadata:
  name: checkout
spec:
  cluster: shop
  definition: |
    StartAt: Done
    States:
      Done: { Type: Succeed }
---
apiVersion: tiebeam.dev/v1alpha1
kind: TiebeamUser
metadata:
  name: reports
spec:
  cluster: shop
  acls:
    - { actions: [read], resource: topic, name: orders }
    - { actions: [read], resource: group, name: reports }
