# Three synod nodes on one machine; see docs/how-to/containers.md.
name: synod

x-container: &container
  image: localhost/synod
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 60s
  depends_on:
    secret: {condition: service_completed_successfully}

x-environment: &environment
  SYNOD_SEEDS: node1:16379,node2:16379,node3:16379
  SYNOD_SECRET_FILE: /secret/peer
  SYNOD_REQUIREPASS: ${SYNOD_PASSWORD:?set SYNOD_PASSWORD to the password for applications}
  # The cluster's first users; `default` gets the password above.
  SYNOD_ACL_USERS: |
    user default on nopass ~* &* +@all -@admin -flushall -flushdb -swapdb -delmatch +config|get
    user admin on ~* &* +@all >${SYNOD_ADMIN_PASSWORD:?set SYNOD_ADMIN_PASSWORD to the password for administrators}
    user metrics on +info >${SYNOD_METRICS_PASSWORD:?set SYNOD_METRICS_PASSWORD to the password for Prometheus}
  # For commands such as `docker compose exec node1 synod status`.
  SYNOD_USER: admin
  SYNOD_PASSWORD: ${SYNOD_ADMIN_PASSWORD}
  # Clients on the host cannot resolve the nodes' names.
  SYNOD_NO_CLIENT_HANDOFF: "yes"
  # The default, half of the machine's memory, is too much for three nodes on one machine.
  SYNOD_MEMORY: 1gb

services:
  # Generates the secret with which the nodes authenticate each other, at the first start.
  secret:
    <<: *container
    network_mode: none
    healthcheck: {disable: true}
    volumes: ["secret:/data"]
    entrypoint: [/bin/sh, -ec]
    command:
      - test -s peer || { umask 077; head -c 32 /dev/urandom | base64 > new; sync new; mv new peer; }

  node1:
    <<: *node
    environment: {<<: *environment, SYNOD_ANNOUNCE: "node1:6379"}
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:8001:7379"]
    volumes: ["node1:/data", "secret:/secret:ro"]

  node2:
    <<: *node
    environment: {<<: *environment, SYNOD_ANNOUNCE: "node2:6379"}
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:8002:7379"]
    volumes: ["node2:/data", "secret:/secret:ro"]

  node3:
    <<: *node
    environment: {<<: *environment, SYNOD_ANNOUNCE: "node3:6379"}
    ports: ["127.0.0.1:7003:6379", "127.0.0.1:8003:7379"]
    volumes: ["node3:/data", "secret:/secret:ro"]

volumes:
  secret:
  node1:
  node2:
  node3:
