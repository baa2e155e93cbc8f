# A cluster of one member and one worker, to try Muster:
#   podman compose --file packaging/container/compose.yaml up --detach
#   podman compose --file packaging/container/compose.yaml exec member muster run -- hostname
# Tasks can read the files of the member, so do not use it for more.
services:
  member:
    image: muster
    command:
      - coordinator
      - --data-dir=member
      - --listen=0.0.0.0:7070
      - --advertise=member:7070
      - --store-url=file:///var/lib/muster/store
      - --bootstrap
    volumes: ["muster:/var/lib/muster"]
    healthcheck:
      test: [CMD, muster, cluster, status]
      interval: 5s
      timeout: 10s
      retries: 12
    restart: unless-stopped
  worker:
    image: muster
    # Reaps the processes of ended tasks.
    init: true
    command:
      - worker
      - --data-dir=worker
      - --name=worker
      - --isolation=none
      - --join=member:7070
      - --join-token-file=member/join-token
      - --metrics-listen=127.0.0.1:9464
    volumes: ["muster:/var/lib/muster"]
    depends_on:
      member: {condition: service_healthy}
    restart: unless-stopped
volumes:
  muster: {}
