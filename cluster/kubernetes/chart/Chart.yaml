apiVersion: v2
name: tiebeam-operator
description: Runs Tiebeam clusters on Kubernetes
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.33.0-0"
