# Keeps the log and the index of the controllers in volumes. The values are in the memcached or
# Valkey servers, so the items survive a stop of all controllers only while those keep running.
# After down or a reboot, all but the latest values are lost.
#
#   echo COMPOSE_FILE=docker-compose.yml:docker-compose.data.yml >>.env
#   docker-compose --profile attune up -d
#
# With that line every command uses both files; an up without this one detaches the volumes.
# down keeps the volumes, and with -v removes them.
services:
  attune1:
    environment:
      ATTUNE_DATA_DIR: /data
    volumes: ["data1:/data"]
  attune2:
    environment:
      ATTUNE_DATA_DIR: /data
    volumes: ["data2:/data"]
  attune3:
    environment:
      ATTUNE_DATA_DIR: /data
    volumes: ["data3:/data"]

volumes:
  data1: {}
  data2: {}
  data3: {}
