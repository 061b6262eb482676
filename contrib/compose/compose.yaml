# Three members on one machine, to try an ensemble out. From the root of a checkout, with the image that
# contrib/container/Containerfile makes:
#   export COORD_MEMBER_SECRET="$(head -c 24 /dev/urandom | base64)"
#   docker compose -f contrib/compose/compose.yaml up --wait
#   coord --server 127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183 members

x-member: &member
  image: coord
  pull_policy: never
  restart: unless-stopped
  # Docker Engine 27 and older cannot start this image if the secret has a `uid` or `gid`. The file therefore belongs
  # to root, and must stay readable by every user inside the container. Ignore the server's warning about that.
  secrets: [members]
  healthcheck:
    # A member is healthy when it serves clients. `docker compose up --wait` and `depends_on` wait for that.
    test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/2181 && printf srvr >&3 && grep -q Mode <&3"]
    interval: 5s
    timeout: 5s
    start_period: 60s

x-environment: &environment
  # The lines have no ";2181". Clients such as Curator would switch to zk1:2181, which the host cannot resolve.
  ZOO_SERVERS: server.1=zk1:2888:3888 server.2=zk2:2888:3888 server.3=zk3:2888:3888
  ZOO_4LW_COMMANDS_WHITELIST: srvr,mntr,ruok,isro
  # Only the superuser may reconfigure the ensemble. To define one, add DigestAuthenticationProvider.superDigest=super:DIGEST.
  ZOO_CFG_EXTRA: memberSecretFile=/run/secrets/members reconfigEnabled=true

services:
  zk1:
    <<: *member
    environment: { <<: *environment, ZOO_MY_ID: 1 }
    ports: ["127.0.0.1:2181:2181"]
    volumes: ["zk1:/data"]

  zk2:
    <<: *member
    environment: { <<: *environment, ZOO_MY_ID: 2 }
    ports: ["127.0.0.1:2182:2181"]
    volumes: ["zk2:/data"]

  zk3:
    <<: *member
    environment: { <<: *environment, ZOO_MY_ID: 3 }
    ports: ["127.0.0.1:2183:2181"]
    volumes: ["zk3:/data"]

secrets:
  members: { environment: COORD_MEMBER_SECRET }

volumes:
  zk1:
  zk2:
  zk3:
