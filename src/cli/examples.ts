import type { Command } from 'commander';

/**
 * The examples in the help of each command. People paste them, perhaps on a production machine, so
 * they change only locks and files whose names start with `example`.
 */
export const examples: Readonly<Record<string, readonly string[]>> = {
  run: [
    "fencepost run example -- echo 'I hold the lock'",
    'fencepost run example --wait 1m -- printenv FENCEPOST_TOKEN',
  ],
  lock: ['fencepost lock example --ttl 1m --owner worker-1'],
  extend: ['fencepost extend example worker-1 --ttl 5m'],
  unlock: ['fencepost unlock example worker-1'],
  get: ['fencepost get example'],
  locks: ["fencepost locks 'example*'", 'fencepost locks --sort blocked'],
  waiters: ['fencepost waiters example'],
  history: ['fencepost history example'],
  force: ["fencepost force example --owner worker-1 --reason 'the worker has crashed'"],
  watch: ["fencepost watch 'example*'"],
  doctor: ['fencepost doctor --since 1h'],
  serve: ['fencepost serve --data example-data'],
  'cluster setup': [
    'mkdir example && cd example &&\n    fencepost cluster setup 192.0.2.1 192.0.2.2 192.0.2.3',
  ],
  'cluster status': ['fencepost cluster status --wait 30s'],
  backup: ['fencepost backup example.backup', 'fencepost backup --check example.backup'],
  restore: ['fencepost restore example.backup --data example-restored'],
  check: ['fencepost check redis://localhost:6379'],
  import: ["fencepost import redis://localhost:6379 --match 'example:*' --dry-run"],
  shell: ['fencepost shell --node localhost:7379'],
  call: ['fencepost call INFO server'],
  dev: ['fencepost dev --nodes 3'],
  completion: [
    'eval "$(fencepost completion bash)"',
    'eval "$(fencepost completion zsh)"',
    'fencepost completion fish | source',
  ],
};

/** Adds the examples to the help of all commands below `group`. */
export function addExamples(group: Command, prefix = ''): void {
  for (const command of group.commands) {
    const path = prefix + command.name();
    addExamples(command, `${path} `);
    const lines = examples[path];
    if (lines === undefined) continue;
    const heading = lines.length === 1 ? '\nExample:' : '\nExamples:';
    command.addHelpText('after', [heading, ...lines].join('\n  '));
  }
}
