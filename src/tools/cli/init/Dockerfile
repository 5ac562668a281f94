# An image with the packages of this project. `conclave init docker` has created this file. Run `npm install` first.
# If your program runs the node itself, copy its files as well, add them to Dockerfile.dockerignore, and start it with
# an ENTRYPOINT such as ["node", "server.js"]. Close the node at SIGTERM, and pass `maxCloseMs: 25_000` to `join`,
# because compose.yaml and kubernetes.yaml give a process 30 s to stop.
FROM node:26.15.1-slim
ENV NODE_ENV=production
WORKDIR /app
COPY package*.json ./
# Conclave comes from node_modules, because the build can't reach a tarball outside of the project.
COPY node_modules/conclave /tmp/package
RUN tar --create --gzip --file=conclave.tgz --directory=/tmp --exclude=node_modules package \
  && npm install --omit=dev --save-prod ./conclave.tgz \
  && npm cache clean --force \
  && install --directory --owner=node /data /backups
USER node
ENTRYPOINT ["node_modules/.bin/conclave"]
