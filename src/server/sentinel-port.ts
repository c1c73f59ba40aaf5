import { asciiUpper, type ByteString } from '../base/byte-string.ts';
import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { type Command, createCommandTable } from '../commands/command.ts';
import { subscriptionCount } from '../commands/context.ts';
import { createSentinel } from '../commands/server/sentinel.ts';
import { Config } from '../config/config.ts';
import { Dispatcher } from '../connection/dispatch.ts';
import { type ConnectionLimits, connectionLimits } from '../connection/services.ts';
import { SessionRegistry } from '../connection/session-registry.ts';
import { Subscriptions } from '../connection/subscriptions.ts';
import { UnauthenticatedSessions } from '../connection/unauthenticated.ts';
import { allCommands } from '../policies/hooks.ts';
import { error, OK } from '../resp/reply.ts';
import type { ListenerOptions, ListenerPorts } from './listener.ts';
import { createUsers } from './users.ts';

/*
 * The port for Sentinel clients (`--sentinel-port`). The port for clients answers SENTINEL too, but
 * only after a login. Most applications send their Sentinels no password, or another one than
 * their master. So this port accepts every login, and offers only the addresses of the nodes.
 */

/**
 * Returns where to listen, or undefined if the port is off. It uses TLS if the node does.
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function findSentinelPorts(
  config: Config,
  { hosts, port: plainPort, tls }: ListenerPorts,
): ListenerPorts | undefined {
  const port = config.number('sentinel-port');
  if (port === 0) return undefined;
  if (port === plainPort || port === tls?.port) {
    const problem = `--sentinel-port ${port} is also the port for clients; choose another one`;
    throw new FencepostError('BAD_OPTION', problem);
  }
  return tls === undefined ? { hosts, port } : { hosts, port: 0, tls: { ...tls, port } };
}

/**
 * Derives the options of this port from those of the port for clients. Its sessions have their own
 * registry, subscriptions and user, so they see nothing of the applications.
 */
export function sentinelPortOptions(
  config: Config,
  { settings, services, ...ports }: ListenerOptions,
): ListenerOptions {
  const { server: main, router, observer, turn } = services;
  const clientPort = config.number('tls-port') || config.number('port');
  const sentinel = createSentinel(config.number('sentinel-port') - clientPort);
  const commands = createCommandTable([sentinel, ...allCommands.flatMap(forSentinelPort)]);
  const registry = new SessionRegistry();
  const subscriptions = new Subscriptions({
    deliveries: turn.deliveries,
    onDropped: () => undefined,
  });
  const users = createUsers(new Config(new Map()));
  const server = replacing(main, { sessions: registry, subscriptions, users, isSentinel: true });
  const dispatcher = new Dispatcher({ commands, router, observer, turn });
  return {
    ...ports,
    // Anyone can open these connections, so they must not keep applications from connecting.
    closeSpare: () => {
      const [oldest] = registry.all();
      oldest?.connection.close('its descriptor is needed for another port');
      return oldest !== undefined;
    },
    settings: replacing(settings, {
      passwordRequired: false,
      certificateUsers: false,
      get protectedMode() {
        return settings.protectedMode && !settings.passwordRequired;
      },
    }),
    services: {
      ...services,
      server,
      commands,
      registry,
      subscriptions,
      dispatcher,
      unauthenticated: new UnauthenticatedSessions(),
      limits: smallLimits,
    },
  };
}

/** Returns a view of `original` in which some properties differ. The others stay up to date. */
function replacing<Original extends object>(
  original: Original,
  changes: Partial<Original>,
): Original {
  return new Proxy(original, {
    get: (_target, name) => {
      const value: unknown = Reflect.get(Object.hasOwn(changes, name) ? changes : original, name);
      return typeof value === 'function' ? value.bind(original) : value;
    },
  });
}

/** Anyone may connect, so requests and replies are about as small as before a login. */
const smallLimits: ConnectionLimits = {
  ...connectionLimits,
  parser: {
    ...connectionLimits.unauthenticatedParser,
    argumentCountMax: limits.sentinelArgumentCountMax,
  },
  queryBytesMax: connectionLimits.unauthenticatedParser.requestBytesMax,
  outputBytesMax: connectionLimits.unauthenticatedOutputBytesMax,
};

const TOO_MANY_SUBSCRIPTIONS = error(
  `ERR a connection to this port can have at most ${limits.sentinelSubscriptionCountMax} ` +
    `subscriptions of ${limits.sentinelChannelBytesMax} bytes each`,
);

const unchangedCommands: ReadonlySet<string> = new Set([
  ...['ping', 'echo', 'info', 'role', 'quit', 'unsubscribe', 'punsubscribe'],
  ...['client|id', 'client|getname', 'client|setname', 'client|setinfo'],
]);

/** Returns the variant of a command for this port, if it has one. */
function forSentinelPort(command: Command): readonly Command[] {
  if (unchangedCommands.has(command.name)) return [command];
  if (command.runs === 'container') {
    const subcommands = command.subcommands?.flatMap(forSentinelPort) ?? [];
    return subcommands.length === 0 ? [] : [{ ...command, subcommands }];
  }
  if (command.runs !== 'session' || command.needsOnlyCaller === true) return [];
  const subscribe: typeof command.execute = (context, args) => {
    const fits =
      subscriptionCount(context.session) + args.length - 1 <= limits.sentinelSubscriptionCountMax;
    const isShort = args.every(({ length }) => length <= limits.sentinelChannelBytesMax);
    return fits && isShort ? command.execute(context, args) : TOO_MANY_SUBSCRIPTIONS;
  };
  const variants: Readonly<Record<string, typeof command.execute>> = {
    subscribe,
    psubscribe: subscribe,
    auth: () => OK,
    hello: (context, args) => command.execute(context, withoutLogin(args)),
  };
  const execute = variants[command.name];
  return execute === undefined ? [] : [{ ...command, execute }];
}

/** Removes `AUTH username password` from the arguments of HELLO. */
function withoutLogin(args: readonly ByteString[]): readonly ByteString[] {
  // The only other option, SETNAME, has one argument.
  const at = args.findIndex((arg, index) => index % 2 === 0 && asciiUpper(arg) === 'AUTH');
  return at === -1 || at + 3 > args.length ? args : [...args.slice(0, at), ...args.slice(at + 3)];
}
