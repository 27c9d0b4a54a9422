# Gives two applications a port each, with keys of their own: see docs/topics/namespaces.md. The namespace
# shop is published on ports 8010-8012, and logins on 8020-8022. Edit the names and ports to fit yours.
#
#   echo COMPOSE_FILE=docker-compose.yml:docker-compose.namespaces.yml >>.env
#   docker-compose --profile attune up -d
#
# If .env already has COMPOSE_FILE, append :docker-compose.namespaces.yml to that line instead.
x-namespaces: &namespaces
  ATTUNE_LISTEN: 0.0.0.0:8000,0.0.0.0:8010?namespace=shop,0.0.0.0:8020?namespace=logins

services:
  attune1:
    environment: *namespaces
    ports: ["${PUBLISH:-127.0.0.1}:8010:8010", "${PUBLISH:-127.0.0.1}:8020:8020"]
  attune2:
    environment: *namespaces
    ports: ["${PUBLISH:-127.0.0.1}:8011:8010", "${PUBLISH:-127.0.0.1}:8021:8020"]
  attune3:
    environment: *namespaces
    ports: ["${PUBLISH:-127.0.0.1}:8012:8010", "${PUBLISH:-127.0.0.1}:8022:8020"]
