/**
 * The invariants that the simulator checks. Section numbers refer to the Raft paper ("In Search of an Understandable
 * Consensus Algorithm"), or to Ongaro's thesis ("Consensus: Bridging Theory and Practice") where it says so.
 */

/** The names of the invariants, each with the rule that it checks. */
export const INVARIANTS = {
  // Elections
  "election-safety": "A term has at most one leader (Figure 3).",
  "one-vote-per-term": "A server votes for at most one candidate in a term, even if it restarts (5.2).",
  "vote-durable": "A candidate counts a vote only once it is durable on the voter's disk (Figure 2).",
  "leader-completeness": "The log of a leader contains every entry committed in earlier terms (Figure 3).",
  "check-quorum": "A leader that has not heard from a majority for two election timeouts steps down (thesis, 6.2).",
  "stable-leader": "A healthy leader that reaches a healthy majority is not replaced (thesis, 9.6).",
  "elections-end":
    "Soon after a majority is reachable, a leader is elected. Slow disks and long round trips extend the time.",
  "messages-before-election":
    "A server that was paused reads the messages that it received from its leader before it starts an election.",

  // The log
  "leader-append-only": "A leader never removes or replaces entries of its own log (Figure 3).",
  "log-matching": "If two logs have an entry with the same index and term, they are equal up to that entry (Figure 3).",
  "acknowledged-durable":
    "A leader counts an entry as replicated to a server only once it is durable there (Figure 2).",
  "committed-durable": "A committed entry is durable on a majority.",
  "current-term-commit":
    "A leader counts replicas only for entries of its own term; earlier entries are committed with them (5.4.2).",
  "committed-forever": "A committed entry is never removed or replaced.",
  "commit-survives-elections": "A server that lacks a committed entry can't win an election (5.4.1 and 5.4.2).",
  "commit-monotonic": "The commit index of a running server never decreases, nor exceeds the end of its log.",
  "no-stale-commit": "Once a newer leader has committed an entry, no older leader commits anything.",

  // Disks
  "recovery-exact": "A restarted server finds everything that was flushed, and nothing that was never written.",
  "corruption-detected": "A node whose flushed data was corrupted while it was down does not start.",
  "disk-bounded": "After recovery, logs and snapshots stay within the configured disk space.",

  // The replicated state
  "state-machine-safety":
    "All nodes apply the same command at an index, with the same result and the same state (Figure 3).",
  "applied-in-order": "A node applies every committed entry once, in the order of the log.",
  "divergence-detection":
    "A node whose state differs from that of a majority stops, and starts again only with an empty disk. No other node does.",

  // Snapshots
  "snapshot-exact":
    "A snapshot holds the state and the configuration that every node has at the same index (section 7).",
  "copies-finish": "A new node needs one copy of a snapshot, as long as its link is faster than the flow of jobs.",
  "compaction-safety": "Entries leave the log only once a durable snapshot covers them (section 7).",

  // Payloads
  "payloads-durable":
    "After any crash, every payload of the newest durable snapshot is intact in a durable file, unless a fault has damaged it.",
  "payloads-exact":
    "No client gets wrong bytes. A payload counts as lost only if faults have damaged every copy. Damage does not replace the copy of another node. A read error costs no job its data, an attempt or its result.",
  "payloads-bounded":
    "Payloads stay within the disk quota, at which workers still drain a queue. Unwritten payloads are bounded, and unused files are deleted.",

  // Membership
  "configuration-in-log":
    "A server uses the newest configuration in its log, committed or not, and drops it with its entry (thesis, 4.1).",
  "one-change-at-a-time":
    "A leader changes the members only once the previous configuration and an entry of its own term are committed (thesis, 4.1, and its erratum of 2015).",
  "quorums-overlap": "Every quorum of a configuration shares a server with every quorum of the next one (thesis, 4.3).",
  "leader-is-voter":
    "A server is elected only if it is a voter, and steps down once its removal is committed (thesis, 4.2.2).",
  "admission-complete":
    "A node with an empty disk votes only once every founding member has registered it, or the log names its disk (thesis, 4.1).",
  "one-cluster":
    "Nodes that reach each other never form two clusters, even if several were bootstrapped, or one has lost its disk.",
  "wrong-disk-detected":
    "A node with an older copy of its disk, or with a copy of a running node's disk, stops and never leads.",
  "ready-means-safe": "A ready node is a member with its current disk, and has all entries committed before its start.",
  "voters-kept":
    "Replicas reach three or five voters on different hosts by themselves. A replica that shuts down hands over its vote. A replica that exits as a voter reports this. The number of voters does not fall just because a replica is absent, or in a rolling deployment that waits for readiness.",
  "majority-stays-healthy":
    "A release that crashes soon after its start never takes the majority from healthy replicas.",
  "loss-tolerated": "Three ready replicas survive the loss of any one replica.",
  "admission-durable": "A node that was admitted, and has voted, stays admitted for as long as it keeps its disk.",

  // Clients
  linearizable: "The responses that clients get are linearizable.",
  "lease-exclusive": "While a leader holds a lease, no other leader is elected (thesis, 6.4.1).",
  "client-order": "The commands of a client take effect in the order in which it issued them.",
  "monotonic-stale-reads": "A stale read is never older than what its client has written or read before.",
  "watch-exact": "A watch yields every change of its keys, once and in order.",
  "calls-answered": "Every call ends with a result or an error.",
  "calls-succeed": "Soon after a client can reach a majority, its calls succeed.",
  "data-sent-once": "A large value crosses a healthy connection once.",
  "deadline-kept": "A call ends within its timeout.",

  // Locks, leases, queues and timers
  "mutual-exclusion":
    "A client whose signal has not fired still holds its lock, lease or job, unless its clock is slower than is allowed.",
  "leases-kept": "A slow link costs no client its lease.",
  "permit-limit": "A lock or semaphore never has more holders than permits.",
  "fencing-tokens":
    "Each grant has a higher fencing token than the grants before it, so that a store can reject earlier holders.",
  "queue-exact": "A job stays in its queue until it has finished or is discarded. It finishes only once.",
  "jobs-exact":
    "A job has the attempts, the progress and the result that its clients gave it, and is kept as they asked.",
  "starts-bounded":
    "A function starts at most as often as its attempts, its crashes, the closes of its workers and its own delays allow. Only progress gives a workflow new attempts.",
  "batches-exact":
    "A job of a batch is completed only if the function has handled it. Its retries run in smaller batches, and it never fails because of another job.",
  "group-order":
    "An ordered job starts only when the earlier jobs of its group have finished. No job starts before a more urgent job of its group.",
  "key-order": "A job with an order key starts only when the earlier jobs of its group with that key have finished.",
  "queue-limits": "No job starts beyond the concurrency or the rate limit of its group or its queue.",
  "groups-fair":
    "A group with a job that may start waits for at most one turn of each other group, unless its queue is held back.",
  "jobs-start": "If a job may start, a worker that asks gets a job, and so does a live worker that waits.",
  "flows-exact":
    "Jobs change their states as the guides say. A flow is added as a whole, and a parent runs after its children, with their results.",
  "flows-first": "A job of a flow keeps its place in its group.",
  "begun-work-first":
    "While the work that a queue has begun takes more than is free, the queue begins nothing new, and runs that work oldest first.",
  "job-events":
    "Each change of a job's state is allowed by the table, and has one event. Subscribers get the events in order, or `onGap`.",
  "jobs-kept":
    "A finished job is kept as its own options say. Only jobs without them are deleted early, with a warning.",
  "jobs-stop":
    "A cancelled job and its descendants get no further attempt. `cancel` and `maxRunMs` abort the signal, and a normal end does not.",
  "identity-exclusive":
    "Jobs with one deduplication id, or of one schedule, neither overlap nor pile up. The newest data runs last.",
  "order-kept":
    "The jobs of a group start in their order, also after they were given back, and through work that takes several commands.",
  "steps-once":
    "A workflow gets the outcome of a step only once it is stored, and then the step never runs again. Each step has one idempotency key of its own. No step is tried again after the function has returned.",
  "replays-equal":
    "Each run of a workflow makes the same calls, sees the same data, and gets the same outcomes in the same order. A replay stores no log line and no progress again.",
  "messages-exact":
    "A receive returns the message with its name and index, unless the timeout came first. A job gets one message for each id.",
  "streams-exact":
    "A reader gets each stored chunk of a job once, in order and soon, from any cursor. After a reset, a stream has the items of one call, without a gap.",
  "past-unchanged":
    "A run starts nothing until it has replayed the journal, even if the code has changed. `patched` has one answer for each name, which is false only if the job has passed its first place.",
  "undos-exact":
    "A job that fails undoes each begun step, the newest first and with its true outcome, after its steps and children have ended. No other job undoes a step.",
  "children-once": "A call of `job.child` adds one child, and gets the outcome of that child.",
  "bugs-block":
    "A bug blocks a job that has steps, and repeats none of them. Only an intended error fails such a job. A correct function is never blocked or refused, unless another release has stored its calls.",
  "waits-on-time": "A suspended workflow wakes when its message has come or its wait is due. No wait ends early.",
  "waiting-bounded": "The calls of `result` of one client for one queue share one watch.",
  "actors-exact":
    "A call of an actor that succeeds takes effect once, and a call that fails has no effect. Only the process that owns an actor saves its state.",
  "rows-exact":
    "The rows of an actor, as its calls read them and as the cluster stores them, are those of a plain Map to which each saved call was applied once, in order.",
  "once-exact": "Only the caller that has claimed a job of `runOnce` marks it as done, and only that caller gets true.",
  "timer-safety": "A timer does not fire before its delay has passed, nor after it was replaced or cleared.",
  "timer-on-time": "A timer that is due fires within a few commits, whatever happened to the nodes since it was set.",
  "lease-on-time": "A lease that is not renewed ends within a few commits of its time to live, under any leader.",
  "resources-released":
    "After recovery, everything that disconnected clients held or waited for is released, and every timer has fired.",

  // Other features
  "lock-order": "Clients get a lock in the order of their requests.",
  "rate-limit": "A rate limiter allows what its limit and its rate allow, and nothing more.",
  "schedule-exact":
    "A schedule runs once for each of its times, and never early. Missed runs are made up if its options say so.",
  "topics-exact":
    "Subscribers get each message at most once, in the same order and in that of its publisher, and get `onGap` if they miss a message. A volatile message names its true sender, and reaches only other pages.",
  "topics-handed-over":
    "While nodes only shut down or transfer leadership, a subscriber of a topic gets no gap, and misses no message.",
  "presence-exact": "The joins and leaves of a member alternate, and a member sees itself in the list.",
  "backup-exact":
    "A backup holds only the live state of all machines at one moment of the call, and a restore yields exactly that state.",
  "generations-apart":
    "A restored or forced cluster uses no revision or token again, and no watch continues in it without an error.",
  "status-exact": "Nodes and clients report the same leader for a term, and a status that is possible.",
  "invalid-rejected": "An invalid call fails with the documented code, and changes nothing.",
  "access-limited": "A process can do only what its secret or token allows, and nothing after that was revoked.",
  "delegation-limited":
    "Only a process with the right `node` can open a link for another client, and a relay dials only members.",
  "pages-current":
    "A page gets no value that was replaced before it asked, and its watches reach the current values after any gap. On a slow link it stays within seconds, and loads again only if that helps.",
  "pages-served":
    "After the faults, each page connects by itself, even in a hidden tab. It gets what its token allows, and its new calls succeed even if it has kept calling.",
  "users-exact":
    "After the faults, an actor lists exactly the users of its subscribed pages. Without faults, a reload, a new token or a deployment causes no leave.",
  "hooks-paired":
    "A join whose hook has saved a change is not repeated, and gets exactly one saved leave, even if nothing calls the actor. No hook of an earlier join brings back a destroyed actor.",
  "loads-exact":
    "A subscription with `load` gets no broadcast that its data already contains, and ends with the data of the actor.",
  "log-protected": "No entry in the log comes from a token, or from a process without the right to write.",
  "floods-contained":
    "While up to ten users flood, other users are served. While all users flood, the program is served.",
  "secrets-kept":
    "A page receives no data from outside the names that its token allows, and no internal error text. No caller gets the responses of another.",

  // The engine of the features, with machines that only the simulator has
  "changes-exact": "A subscriber gets every change that a state machine emits, once and in order.",
  "command-atomic": "A rejected command leaves no trace in the state.",
  "elapsed-time-monotonic": "The elapsed time that commands see never decreases.",
  "elapsed-time-rate":
    "The elapsed time that commands see advances like the clocks of the leaders, also between their terms.",
  "activation-supported": "A leader activates a cluster version only if every connected member supports it.",
  "new-cluster-version": "A new cluster has the highest version of its release from its first command on.",
  "upgrade-without-outage":
    "During a rolling upgrade, calls that all versions support never fail with `MACHINE_INACTIVE`.",

  // The cluster
  "quota-respected":
    "The state stays within the quota, and a command that exceeds it changes nothing. Failed jobs are evicted last.",
  "backlog-drains":
    "A result waits until it fits. A full backlog of flows, or of jobs that each add a few jobs, drains without failures.",
  "fan-outs-complete":
    "A job that adds jobs to another queue with `from` waits for capacity, and adds each job once. It never waits for its own queue.",
  "quota-shared": "While one name floods, others can grow, and deletions, locks, workers, caches and limiters go on.",
  "directory-monotonic": "The directory never announces a leader of an older term than before.",
  "no-unexpected-error": "No process of the cluster throws an unexpected error, or stops without a reason.",
  convergence:
    "Once all faults have ended, the cluster has one leader and equal logs, and every client knows the leader.",

  workload: "The checks of the workload pass.",
};

/** The name of an invariant. */
export type Invariant = keyof typeof INVARIANTS;

/** Reports that an invariant was violated. */
export type ReportViolation = (invariant: Invariant, detail: string) => void;
