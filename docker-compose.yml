# Three memcached servers on 127.0.0.1:11201-11203, and with the profile "attune"
# a cluster of three controllers, each in front of one of them:
#
#   docker-compose up -d                      the servers alone, for startup.sh
#   docker-compose --profile attune up -d     the cluster too, on 127.0.0.1:8000-8002
#   docker-compose --profile attune --profile proxy up -d    and attune proxy, on 127.0.0.1:11211
#
# Variables before it, or in a file .env:
#
#   CONSISTENCY=eventual    the level: linearizable, sequential, causal, or eventual
#   SHARDS=12 REPLICAS=2    the keys in 12 parts, each on two controllers: docs/topics/sharding.md
#   VERSION=v2              the tag of the image attune: build attune1, then up -d one
#                           service after the other for a rolling upgrade
#   PUBLISH=10.0.0.1        where the ports are, in place of 127.0.0.1
#   MEMCACHED_IMAGE=...     another memcached, with a shell and nc, or bash
#   BACKEND=valkey          values in Valkey instead; VALKEY_IMAGE=redis:7 is Redis:
#                           docker-compose --profile valkey --profile attune up -d attune1 attune2 attune3
#
# A controller that restarts is filled by the others; when all stop, all is gone.
# docker-compose.data.yml keeps the items then, as long as the servers keep running.
# docker-compose.namespaces.yml adds a port for each application, with keys of its own.
#
# The peer and gossip ports have no password. They are reachable within the
# network of this file only, and are not published.
x-memcached: &memcached
  image: ${MEMCACHED_IMAGE:-memcached:1.6-alpine}
  command: ["memcached", "-m", "256"]
  restart: unless-stopped
  healthcheck:
    # Images of Alpine have nc, those of Debian have bash.
    test: ["CMD-SHELL", "if command -v nc; then echo version | nc -w 1 127.0.0.1 11211; else bash -c 'exec 3<>/dev/tcp/127.0.0.1/11211 && echo version >&3 && read -r line <&3 && echo $$line'; fi | grep VERSION"]
    interval: 3s
    timeout: 2s
    retries: 3

x-valkey: &valkey
  profiles: ["valkey"]
  image: ${VALKEY_IMAGE:-valkey/valkey:8}
  # The port is memcached's, so that BACKEND alone says which of the two is used. Only containers
  # of this file reach it, so it needs no password.
  command: ["--port", "11211", "--protected-mode", "no", "--save", "", "--maxmemory", "256mb", "--maxmemory-policy", "allkeys-lru"]
  restart: unless-stopped

x-attune: &attune
  profiles: ["attune"]
  image: attune:${VERSION:-latest}
  pull_policy: never # attune1 builds it for all, as concurrent builds of one tag can fail
  # One that is unhealthy is left alone: it has no quorum, say, and comes to it. One that
  # has left for good (attune leave) waits until it is stopped: docker-compose stop attune3.
  # It comes back by docker-compose restart attune3, and with docker-compose.data.yml when
  # it is removed together with its volume.
  restart: unless-stopped
  stop_grace_period: 40s # drain-timeout (10 s), and 30 s to leave the cluster and for the disk

x-cluster: &cluster
  ATTUNE_CONSISTENCY: ${CONSISTENCY:-linearizable}
  ATTUNE_MEMORY_LIMIT: 1GiB
  # Every address of the container; the others are told its private one.
  ATTUNE_PEER: 0.0.0.0:7400
  ATTUNE_GOSSIP: 0.0.0.0:7946
  ATTUNE_JOIN: attune1:7946,attune2:7946,attune3:7946
  ATTUNE_EXPECT: "3"
  ATTUNE_SHARDS: ${SHARDS:-1}
  ATTUNE_REPLICAS: ${REPLICAS:-3}
  ATTUNE_AFTER_LEAVE: wait

services:
  memcached1:
    <<: *memcached
    ports: ["${PUBLISH:-127.0.0.1}:11201:11211"]
  memcached2:
    <<: *memcached
    ports: ["${PUBLISH:-127.0.0.1}:11202:11211"]
  memcached3:
    <<: *memcached
    ports: ["${PUBLISH:-127.0.0.1}:11203:11211"]

  valkey1: *valkey
  valkey2: *valkey
  valkey3: *valkey

  attune1:
    <<: *attune
    build:
      context: .
      args:
        VERSION: ${VERSION:-dev}
    depends_on: ["${BACKEND:-memcached}1"]
    environment:
      <<: *cluster
      ATTUNE_NAME: attune1
      ATTUNE_BACKEND: ${BACKEND:-memcached}://${BACKEND:-memcached}1:11211
    ports: ["${PUBLISH:-127.0.0.1}:8000:8000", "${PUBLISH:-127.0.0.1}:9090:9090"]
  attune2:
    <<: *attune
    depends_on: ["${BACKEND:-memcached}2"]
    environment:
      <<: *cluster
      ATTUNE_NAME: attune2
      ATTUNE_BACKEND: ${BACKEND:-memcached}://${BACKEND:-memcached}2:11211
    ports: ["${PUBLISH:-127.0.0.1}:8001:8000", "${PUBLISH:-127.0.0.1}:9091:9090"]
  attune3:
    <<: *attune
    depends_on: ["${BACKEND:-memcached}3"]
    environment:
      <<: *cluster
      ATTUNE_NAME: attune3
      ATTUNE_BACKEND: ${BACKEND:-memcached}://${BACKEND:-memcached}3:11211
    ports: ["${PUBLISH:-127.0.0.1}:8002:8000", "${PUBLISH:-127.0.0.1}:9092:9090"]

  # One address for all three controllers: docs/guide/connect.md. Other containers reach it as proxy:11211.
  proxy:
    <<: *attune
    profiles: ["proxy"]
    command: ["proxy", "--listen", "0.0.0.0:11211", "--admin", "0.0.0.0:9090", "--state-dir", "/data", "attune1:8000,attune2:8000,attune3:8000"]
    volumes: ["proxy:/data"] # for the keys of failed writes
    depends_on: ["attune1"]
    ports: ["${PUBLISH:-127.0.0.1}:11211:11211"]

volumes:
  proxy: {}
