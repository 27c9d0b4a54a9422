apiVersion: v2
name: attune
description: A memcache cluster with replication and tunable consistency
home: https://github.com/attunekv/attune
version: 0.11.0
appVersion: 0.11.0
# For a preStop hook that sleeps without a shell.
kubeVersion: ">=1.30.0-0"
