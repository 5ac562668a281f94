# An image with the packages of this project, among them "conclave". `npx conclave init docker` has created this file.
# If your program runs the node itself, copy its files as well, and start it with an ENTRYPOINT such as ["node", "server.js"].
FROM node:24.21.0-slim
ENV NODE_ENV=production
WORKDIR /app
COPY package.json package-lock.json ./
RUN npm ci --omit=dev && npm cache clean --force && install --directory --owner=node /data /backups
USER node
ENTRYPOINT ["node_modules/.bin/conclave"]
