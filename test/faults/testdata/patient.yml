# In addition to docker-compose.yml: no command times out because the machine is busy.
services:
  attune1: &patient
    environment:
      ATTUNE_OP_TIMEOUT: 20s
  attune2: *patient
  attune3: *patient
