# Build it in the root of the repository: docker build -t fencepost -f deploy/Dockerfile .

FROM node:26-slim AS build
WORKDIR /build
COPY package.json package-lock.json .npmrc LICENSE tsconfig*.json ./
RUN npm ci
COPY bin bin
COPY src src
RUN npm run build && npm prune --omit=dev

FROM node:26-slim AS base
WORKDIR /opt/fencepost
COPY package.json LICENSE ./
COPY bin bin
COPY dashboard dashboard
COPY --from=build /build/node_modules node_modules
COPY --from=build /build/dist dist
# A Kubernetes service named fencepost-http replaces FENCEPOST_HTTP_PORT with its URL.
# Without the flag, V8 sizes its young generation by the container, which wastes memory.
RUN printf '%s\n' '#!/bin/sh' \
  'case $FENCEPOST_HTTP_PORT in tcp://*) FENCEPOST_HTTP_PORT=8379 ;; esac' \
  'export NODE_OPTIONS="--max-semi-space-size=16 $NODE_OPTIONS"' \
  'exec node /opt/fencepost/bin/fencepost.js "$@"' > /usr/local/bin/fencepost \
  && chmod 755 /usr/local/bin/fencepost \
  && install --directory --owner=node --mode=700 /data
# By default, the HTTP port accepts only connections from the container itself.
# `*` is all IPv4 addresses. `-::` adds those of IPv6, if the system has it.
ENV NODE_ENV=production FENCEPOST_HOST="* -::" FENCEPOST_HTTP_PORT=8379 FENCEPOST_DATA=/data

# `--target test` stands in for Redis in Testcontainers; see docs/use/local-server.md.
# It starts as root, and the server then switches to the owner of the data folder.
FROM base AS test
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools \
  && rm -rf /var/lib/apt/lists/*
COPY deploy/test-image deploy/test-image
RUN cd deploy/test-image && chmod 755 * \
  && ln -s "$PWD/redis-server.js" /usr/local/bin/redis-server \
  && ln -s "$PWD/redis-cli.sh" /usr/local/bin/redis-cli
ENV FENCEPOST_PORT=6379 FENCEPOST_PROTECTED_MODE=no
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["/opt/fencepost/deploy/test-image/entrypoint.sh"]
CMD ["redis-server"]

# This stage must be the last one, so that a build without --target doesn't give the test image.
FROM base
EXPOSE 7379 8379 9379 17379
# A new container would replace an anonymous volume with an empty one, so there is no VOLUME. With
# this variable, the server refuses to create data outside a volume.
ENV IMAGE_OF_FENCEPOST=1
# The user `node`. Kubernetes needs the number to verify that it isn't root.
USER 1000
# With TLS, only /livez answers without a client certificate. Without TLS, PING decides: exit code 1 is
# an error reply, such as NOAUTH if the user `default` is turned off. Such a server is healthy, too.
HEALTHCHECK --start-period=5m --timeout=10s CMD \
  node -e "https.get('https://127.0.0.1:${FENCEPOST_HTTP_PORT:-none}/livez', { rejectUnauthorized: false }, \
  (reply) => process.exit(reply.statusCode === 200 ? 0 : 1))" 2>/dev/null || fencepost call PING || [ $? = 1 ]
ENTRYPOINT ["fencepost"]
CMD ["serve"]
