apiVersion: v2
name: synod
description: A distributed, strongly consistent database that speaks the Redis protocol
type: application
version: 1.0.0-rc.1
appVersion: "1.0.0-rc.1"
kubeVersion: ">=1.27.0-0"
keywords: [database, redis, paxos]
