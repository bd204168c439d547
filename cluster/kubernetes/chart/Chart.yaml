apiVersion: v2
name: tiebeam-operator
description: Runs Tiebeam clusters on Kubernetes
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.33.0-0"
