apiVersion: v2
name: pgbalancer
description: Several pgbalancers behind one service, in front of a PostgreSQL primary and its standbys
type: application
version: 5.1.0
appVersion: 5.1.0
kubeVersion: ">=1.27.0-0"
