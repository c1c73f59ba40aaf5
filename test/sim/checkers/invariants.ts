/*
 * The names of all invariants. `check` accepts no other name, so a search can report the invariants
 * that none of its seeds has tested.
 */

export type Invariant =
  | (typeof generalInvariants)[number]
  | (typeof partialInvariants)[number]
  | (typeof clientInvariants)[number]
  | ScenarioInvariant;

/** The invariants of `QUEUE` and `FINAL`, which a search with `--queues` must test. */
export const queueInvariants = [
  'a ticket keeps its position',
  'a punctual waiter keeps its turn',
  'no waiter starves on an idle lock',
  'no client gets the token of an offer',
  'an owner that has ended gets no lease',
  'a final release leaves no lock',
  'every copy of a final release gets the same reply',
  'a release in time shows no loss',
  'no place outlasts its client',
] as const;

/** The invariants that a search without a focus must test. */
export const generalInvariants = [
  // Consensus and membership.
  'log time never decreases',
  'log matching',
  'one leader per term',
  'leader completeness',
  'state machine safety',
  'committed entries are on a majority of the disks',
  'equal state at the same applied index',
  'equal replicas cause no report',
  'the log has no gaps',
  'durable entries survive a restart',
  'votes survive a restart',
  'one vote per term',
  'voters change through a joint configuration',
  'one membership change at a time',
  'a leader has the votes of a majority',
  'the configuration matches the log',
  'a removed node counts in no quorum',
  'no node is refused',
  'only a node that was rolled back says so',
  'a replica with proof of a rollback never runs again',

  // Leases and tokens.
  'a lock never has two holders by log time',
  'two clients never trust the same lock',
  'a semaphore never has too many owners',
  'no owner loses a lock that it trusts',
  'a rejected acquisition is never granted',
  'tokens never decrease',
  'tokens increase by one',
  'no token is granted twice',
  'a token has at most 15 digits',
  "a new token is above its leader's clock",
  'a leader skips lost tokens at once',
  'an extension keeps owner and token',
  'only held locks are released',
  'no lease expires early',
  'no lease expires early in real time',
  'no lease expires while its extension waits',
  'no lease outlives its deadline',
  'a long lease from SET has a margin of at most 100 ms',
  'a long lease from KLOCK has a margin of at least a thousandth',
  'no lease is lost',
  'a silent holder loses its lock after the time to live',
  'a holder keeps its lock for the time to live after a heartbeat',

  // Replies.
  'replies are valid RESP',
  'a reply matches its request',
  'reads are linearizable',
  'only a held lock rejects an acquisition',
  'only the owner can extend and release',
  'an acknowledged release is committed',
  'an acknowledged lease is committed',
  'only documented errors occur',
  'an outcome is uncertain only in the documented cases',

  // Connections and pipelines.
  'a node reads the requests that were sent',
  'a request that a node has read runs after a reset',
  "a single node drops what a dead client's unread replies have delayed",
  'a command that took effect gets its reply while its client still reads',
  'the commands of a connection run in order',
  'only commands that were sent run',
  'no command runs twice',
  'an acknowledged command ran',
  'a read sees the earlier writes of its connection, and no later',
  'a command gets its real reply',
  'a command that got LATE or CLUSTERDOWN never runs',
  'a refused command has no effect',
  'no popped element is lost',

  // Waits.
  'locks are granted in the order of the queue',
  'the queue is never passed twice in a row',
  'a lock with a waiter is never free for long',
  'a client that has stopped waiting gets no lock',
  'a queued wait gets exactly one result',
  'a wait that has ended neither holds nor gets the lock',
  'a grant that was never written is released',
  'nil means that a wait has run out, or was cancelled',
  'a silent connection keeps no lock from others',
  'a token that was written is not revoked',
  'the counts of waits return to zero',

  ...queueInvariants,

  // Transactions.
  'MULTI queues commands',
  'a transaction is atomic',
  'EXEC runs only if no watched key changed',
  'only a changed watched key aborts a transaction',
  'an aborted transaction has no effect',

  // Collections.
  'only a collection changes and keeps its token',
  'a collection gets a new token when it loses an owner',
  'an acknowledged change of a collection is committed',
  'an acquisition takes effect once',
  'a queue delivers an element once',
  'a queue loses no element',

  // Messages.
  'a message is published once',
  'a rejected message is never published',
  'an acknowledged message is committed',
  'only committed messages are delivered',
  'messages are delivered once and in order',
  'no message is skipped',
  'a message arrives on its own channel',

  // Logins.
  'no client gets data without a login',
  'no client gets data without the permission',
  'a setup command gets no transient error',
  'a connection keeps its user and name',
  'a client writes in its own database',
  'a client that logs in works again after faults end',

  // Redlock.
  'a quorum keeps its lease',
  'only a rival refuses a first vote',
  'a node grants a lease only once',
  'the release of a holder succeeds',
  'a released lock is free',
  'a lost lock is never extended',
  'a known library keeps its lease on the client ports',
  'a known library with one address frees its lock',
  'a majority has a token',
  'a minority has no token',
  "a list's tokens increase",
  "only its owner weakens a list's lease",
  'the port runs an overwrite that keeps the key taken',
  'an overwritten lease still expires',
  'the port runs a release that checks its owner',
  'the two ports exclude each other',
  'the Redlock port never refuses silently',

  // Late commands.
  'a late command never overwrites a newer write',
  'a late unlock never ends a newer hold',
  'a late unlock never deletes the expiry of a newer hold',
  'a late write that nothing has overtaken applies',
  'a late removal overtakes no other late command',
  'a late unlock applies while its thread has an older hold',
  'a client that hung up gets no free lock',
  'a client that waits gets no early LATE',
  'an acquisition reads nil only if the lock was held',
  'a counter never gets LATE',
  'a counter keeps its expiry',

  // The guard.
  'correct programs never overlap',
  'correct programs get no error',
  'the guard keeps only guarded leases that expire',
  'the guard suspects no client on keys that are handed over',
  'one handover leaves the guard on',
  'the guard protects a lease from late holders',
  'every leader protects a lease from late holders',
  "the guard never refuses the holder's SET XX",
  'the guard lets a holder use its lease',
  'the guard never blocks a longer expiry',
  'the log shows each blocked change',
  'an expired lease prolongs at most one later lease',

  // The doctor.
  'correct programs cause no serious finding',
  'the doctor misses no lock-taken-away',
  'the doctor misses no late-holder',
  'a taken lock was taken',
  'a close call was close',
  'the clients of one lock agree on its databases',
  'a stuck lock has been held for long',
  'a lock without an expiry has none',
  'Redlock lists that get votes cause no finding',
  'an outvoted lease has votes, and stays',
  'the guard fits locks with owners',
  'an overlap had a second holder',
  'a late holder has lost its lease',
  'a late holder has sent a request',
  'a request that a failover has delayed is no finding',
  'a request that a node has delayed is no finding',

  // Availability.
  'the server does not throw',
  'queues stay within their limits',
  'no request hangs',
  'a healthy cluster gives no error',
  'progress after faults end',
  'replicas catch up after faults end',
  'membership changes complete',
] as const;

/** The invariants that only `--partial` tests, and that such a search must test. */
export const partialInvariants = [
  'one sick part costs no lock',
  'one sick part stops no grants',
  'the status names the sick part',
  'a healed cluster is ok',
  'a node with a sick disk leads nothing',
  'slow disks elect a leader',
  'equally slow disks cause no election',
  'a node is ready only while its commands get through',
  'slow dials leave the cluster ok',
] as const;

/** The invariants that only `--client` tests, and that such a search must test. */
export const clientInvariants = [
  'a trusted lease is held',
  'a signal aborts before another caller gets the lock',
  'a holder keeps its lock until its work has stopped',
  'a signal stays quiet after a release or a handover',
  'no lock is held without a holder',
  'a release returns whether its lease was held',
  'every promise of the client settles',
  'a call fails only with a documented error',
  'an acquisition ends in time',
  'a call keeps its process alive',
  'an idle client keeps no process alive',
  'a closed client keeps no process alive',
  'queued callers keep their order',
  'no caller times out on a free lock',
  'a lock is busy only if a leader says so at the end of the wait',
  'a standby reports each outage once',
  'the doctor blames only a holder that has outlived its lease',
  'the doctor blames a holder that has outlived its lease',
] as const;

/** No search tests these. The scripts in `scenarios` lead to each one. */
type ScenarioInvariant =
  | 'a majority has a leader'
  | `a different ${string} is reported`
  | 'only a wrong replica is outvoted'
  | 'a diverged node runs no commands'
  | 'a diverged node hands over'
  | 'a diverged node wins no needless election'
  | 'a diverged node still counts towards the majority'
  | 'a diverged node grants no held lock'
  | 'a node stays diverged after a restart'
  | 'only a diverged node is replaced'
  | 'a replaced node is healthy'
  | 'a needed voter keeps its log'
  | 'no lock is left behind'
  | 'every table ends empty'
  | 'no lock is granted while an old holder may have it'
  | 'a lock is back once its time to live has passed'
  | 'a recovery period refuses with TRYAGAIN'
  | 'no write takes a lock in the first minute'
  | 'a recovered holder can extend and release its lock'
  | 'a recovery period lets counters count'
  | 'a copied minority begins no recovery period'
  | 'a copy is accepted'
  | 'copies wait for an original'
  | 'no copy elects a node of 0.11.0'
  | 'a lock with SESSION lasts as long as the server has promised'
  | "a release ends its owner's wait"
  | 'a release that frees a lease ends no wait'
  | 'waiters and pollers both get a busy lock'
  | 'a starving poller has asked for its lock'
  | 'a start replaces exactly the users whose lines have changed'
  | 'a start revives no removed password'
  | 'a start stores a changed requirepass'
  | 'only a suspended node says so'
  | 'a suspended node closes its connections'
  | "a suspended node's old commands end no newer lease"
  | 'KFENCE rejects the tokens from before a flush'
  | 'KFENCE accepts the newest token'
  | 'a replaced cluster stays dead'
  | 'a drill never stops production'
  | 'every node dials a new member';
