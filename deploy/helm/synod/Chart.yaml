apiVersion: v2
name: synod
description: A distributed, strongly consistent database that speaks the Redis protocol
type: application
version: 0.13.0
appVersion: "0.13.0"
kubeVersion: ">=1.27.0-0"
keywords: [database, redis, paxos]
