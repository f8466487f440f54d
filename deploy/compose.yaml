# A cluster to try: kiki and lala keep PostgreSQL running on a mirrored disk, with a floating address;
# ruru is the witness; client uses the database and prints every outage as it happens, pgbench puts a
# load on it; mimi is a third server that `deploy/lab.sh add` lets in while everything runs.
# `deploy/lab.sh up` starts it, `docs/tutorials/tour.md` leads through it.
#
#   docker compose -f deploy/compose.yaml up --detach --build      (or docker-compose)
#
# BINARY: a program built outside, below the repository; without it, it is built inside. BUILDER: the
# image that it is built in. BUILD_NETWORK: `host` where the engine's own network reaches no packages.
# LAB_PORT: where kiki's port is published on this machine, 29001 if not said.
#
# Each server has its metrics at http://ADDRESS:29005/metrics, which this machine reaches on the public network.

version: "3.7"

x-build: &build
  context: ..
  dockerfile: deploy/Containerfile
  network: ${BUILD_NETWORK:-default}
  args:
    BINARY: ${BINARY:-}
    BUILDER: ${BUILDER:-debian:bookworm-slim}

x-server: &server
  image: tasuki-lab-server
  init: true                      # not the guard, which ends whatever is below it when it has to
  cap_drop: [ALL]
  cap_add:
    - NET_ADMIN                   # floating addresses
    - NET_RAW                     # announcing them (ARP), ping monitors
    - SYS_ADMIN                   # mounts, FUSE and loop devices of the mirrored disk
    - MKNOD                       # nodes of loop devices
    - SYS_NICE                    # real-time priority of the guard
    - IPC_LOCK                    # its memory stays in memory
    - KILL                        # stopping resources that run as other users
    - SETUID                      # PostgreSQL runs as postgres,
    - SETGID                      # and in its groups and no others
    - CHOWN                       # the folder of its socket is its own
    - SYS_PTRACE                  # seeing whether a recorded process is still that one
  security_opt: ["apparmor:unconfined"] # its default profile forbids mounts
  devices: ["/dev/fuse", "/dev/loop-control"]
  device_cgroup_rules: ["b 7:* rmw"] # loop devices
  tmpfs: ["/run", "/tmp"]         # what is there ends with the container, as with a power loss
  restart: "no"
  # Longer than the stop time-outs of what runs there (2m). Later Docker kills the whole container, services
  # and all: none runs on without its guard.
  stop_grace_period: 3m
  environment:
    DETECT: ${DETECT:-1s}         # about how long a lost server goes unnoticed

services:
  kiki:
    <<: *server
    build:                        # for all servers and the witness
      <<: *build
      target: server
    container_name: tasuki-kiki
    hostname: kiki
    volumes: ["kiki:/var/lib/tasuki", "tokens:/lab"]
    networks:
      public: { ipv4_address: 172.30.85.85 }
      interconnect: { ipv4_address: 172.30.86.11 }
    ports: ["${LAB_PORT:-29001}:29001"] # gRPC

  lala:
    <<: *server
    container_name: tasuki-lala
    hostname: lala
    volumes: ["lala:/var/lib/tasuki", "tokens:/lab"]
    networks:
      public: { ipv4_address: 172.30.85.86 }
      interconnect: { ipv4_address: 172.30.86.12 }

  mimi:
    <<: *server
    profiles: [mimi]
    container_name: tasuki-mimi
    hostname: mimi
    volumes: ["mimi:/var/lib/tasuki", "tokens:/lab"]
    networks:
      public: { ipv4_address: 172.30.85.13 }
      interconnect: { ipv4_address: 172.30.86.13 }

  ruru:
    image: tasuki-lab-server
    entrypoint: ["/usr/local/bin/witness.sh"]
    container_name: tasuki-ruru
    hostname: ruru
    cap_drop: [ALL]               # a witness needs nothing
    depends_on: [kiki]
    volumes: ["ruru:/var/lib/tasuki-witness", "tokens:/lab"]
    networks:
      public: { ipv4_address: 172.30.85.10 }

  client:
    image: tasuki-lab-client
    build:
      <<: *build
      target: client
    container_name: tasuki-client
    hostname: client
    cap_drop: [ALL]
    cap_add: [NET_RAW]            # ping
    networks:
      public: { ipv4_address: 172.30.85.20 }
    volumes: ["tokens:/lab:ro"]

  pgbench:
    image: tasuki-lab-client
    entrypoint: ["/usr/local/bin/pgbench.sh"]
    container_name: tasuki-pgbench
    hostname: pgbench
    init: true
    cap_drop: [ALL]
    depends_on: [client]
    networks:
      public: { ipv4_address: 172.30.85.21 }

networks:
  public:
    ipam: { config: [{ subnet: 172.30.85.0/24 }] }
  interconnect:
    internal: true
    ipam: { config: [{ subnet: 172.30.86.0/24 }] }

volumes:
  kiki:
  lala:
  mimi:
  ruru:
  tokens:
