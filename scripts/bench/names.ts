/** The names of `npm run bench -- NAME`, with their descriptions. Each benchmark is the file of that name. */
export const COMPARISONS: ReadonlyMap<string, string> = new Map([
  ["etcd", "puts, gets and locks, against etcd"],
  ["redis", "locks and jobs, against redlock and BullMQ on Redis"],
  ["redis-failover", "the locks and jobs that are lost when a server fails, against Redis with Sentinel"],
  ["features", "each feature, against the tool on Redis or PostgreSQL that it replaces"],
  ["bullmq", "one BullMQ program, against Redis and PostgreSQL"],
  ["quiet", "the CPU time and memory of a quiet BullMQ program, against Redis"],
  ["backlog", "a queue with many jobs, against BullMQ on Redis and on PostgreSQL"],
  ["pg-boss", "jobs on PostgreSQL, against pg-boss and graphile-worker"],
  ["streams", "the memory of one host while 1,000 jobs stream tokens"],
  ["batches", "jobs that insert rows, with workBatch against work"],
  ["dbos", "jobs with steps, against the workflows of DBOS"],
  ["socket.io", "a chat with many pages, against Socket.IO"],
]);
