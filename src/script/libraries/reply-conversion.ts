import { assertNever } from '../../base/errors.ts';
import { array, integer, NULL, ownError, type Reply } from '../../resp/reply.ts';
import { type Machine, stringBytes } from '../lua/machine.ts';
import { formatGeneral } from '../lua/number-text.ts';
import { arraySlotBytes, hashSlotBytes, LuaTable, tableBytes } from '../lua/table.ts';
import { type LuaValue, upToNul } from '../lua/value.ts';

/**
 * Converts Lua values to replies, and replies to Lua values
 * (redis.io/docs/interact/programmability/lua-api, "Data type conversion"). The types that a script
 * sees depend on the protocol that it chose with `redis.setresp`; the default is RESP2.
 */

/** The maximum nesting depth of a returned table. In Redis, the size of Lua's stack limits it. */
const replyDepthMax = 128;

const TOO_DEEP = 'ERR reached lua stack limit';

/** Estimated memory use of a reply. */
const replyBytes = 96;

/** Converts the result of a script to a reply. */
export function toReply(machine: Machine, value: LuaValue, depth = 0): Reply {
  machine.step();
  machine.retain(replyBytes);
  switch (typeof value) {
    case 'string':
      return { kind: 'bulk', value };
    case 'number':
      return integer(integerOf(value));
    case 'boolean':
      if (machine.protocol === 3) return { kind: 'boolean', value };
      return value ? integer(1) : NULL;
    case 'object':
      return value instanceof LuaTable ? tableReply(machine, value, depth) : NULL;
    default:
      return NULL;
  }
}

/** Truncates a number as C does on x86-64: one that doesn't fit into 64 bits becomes -2^63. */
function integerOf(value: number): number | bigint {
  if (Number.isSafeInteger(value)) return value + 0;
  if (!(Math.abs(value) < 2 ** 63)) return -(2n ** 63n);
  const whole = Math.trunc(value) + 0;
  return Number.isSafeInteger(whole) ? whole : BigInt(whole);
}

function tableReply(machine: Machine, table: LuaTable, depth: number): Reply {
  if (depth > replyDepthMax) {
    machine.host.noteRefusal(ownError('reply_size', TOO_DEEP));
    return { kind: 'error', text: TOO_DEEP };
  }
  const special = specialReply(machine, table, depth);
  if (special !== undefined) return special;
  const items: Reply[] = [];
  for (let at = 1; ; at += 1) {
    const item = table.get(at);
    if (item === undefined) break;
    items.push(toReply(machine, item, depth + 1));
  }
  return { kind: 'array', items };
}

/**
 * Returns the reply for a table with a field that specifies its type, such as `err` or `map`.
 * Checks the fields in the same order as Redis.
 */
function specialReply(machine: Machine, table: LuaTable, depth: number): Reply | undefined {
  const err = table.getField('err');
  if (typeof err === 'string') return { kind: 'error', text: replaceLineEnds(upToNul(err)) };
  const ok = table.getField('ok');
  if (typeof ok === 'string') return { kind: 'simple', text: replaceLineEnds(upToNul(ok)) };
  const double = table.getField('double');
  if (typeof double === 'number') return { kind: 'double', value: double };
  const map = table.getField('map');
  if (map instanceof LuaTable) return mapReply(machine, map, depth);
  const set = table.getField('set');
  if (set instanceof LuaTable) return setReply(machine, set, depth);
  const bigNumber = table.getField('big_number');
  if (typeof bigNumber === 'string')
    return { kind: 'big-number', digits: replaceLineEnds(bigNumber) };
  const verbatim = table.getField('verbatim_string');
  return verbatim instanceof LuaTable ? verbatimReply(verbatim) : undefined;
}

function mapReply(machine: Machine, map: LuaTable, depth: number): Reply {
  const entries: (readonly [Reply, Reply])[] = [];
  for (let at = map.nextPosition(0); at !== 0; at = map.nextPosition(at)) {
    entries.push([
      toReply(machine, map.keyAt(at), depth + 1),
      toReply(machine, map.valueAt(at), depth + 1),
    ]);
  }
  return { kind: 'map', entries };
}

function setReply(machine: Machine, set: LuaTable, depth: number): Reply {
  const items: Reply[] = [];
  for (let at = set.nextPosition(0); at !== 0; at = set.nextPosition(at)) {
    items.push(toReply(machine, set.keyAt(at), depth + 1));
  }
  return { kind: 'set', items };
}

function verbatimReply(verbatim: LuaTable): Reply | undefined {
  const format = verbatim.getField('format');
  const value = verbatim.getField('string');
  if (typeof format !== 'string' || typeof value !== 'string') return undefined;
  return { kind: 'verbatim', format: upToNul(format).slice(0, 3).padEnd(3), value };
}

/** Replaces line breaks, which RESP doesn't allow in errors and simple strings. */
export function replaceLineEnds(text: string): string {
  return text.replace(/[\r\n]/g, ' ');
}

/** Converts a command's reply to a Lua value. */
export function fromReply(machine: Machine, reply: Reply): LuaValue {
  machine.step();
  switch (reply.kind) {
    case 'bulk':
      machine.allocate(stringBytes);
      return reply.value;
    case 'integer':
      return Number(reply.value);
    case 'null':
    case 'null-array':
      return machine.protocol === 3 ? undefined : false;
    case 'simple':
      return tableWith(machine, 'ok', reply.text);
    case 'error':
      return errorTable(machine, reply.text);
    case 'array':
    case 'push':
    case 'several':
      return listTable(machine, reply.items);
    case 'set':
      return machine.protocol === 3
        ? setTable(machine, reply.items)
        : listTable(machine, reply.items);
    case 'map':
      return machine.protocol === 3
        ? mapTable(machine, reply.entries)
        : listTable(machine, reply.entries.flat());
    case 'pairs':
      return listTable(
        machine,
        machine.protocol === 3 ? reply.entries.map(array) : reply.entries.flat(),
      );
    case 'boolean':
      return machine.protocol === 3 ? reply.value : reply.value ? 1 : 0;
    case 'double':
      return machine.protocol === 3
        ? tableWith(machine, 'double', reply.value)
        : formatGeneral(reply.value, 17, false);
    case 'big-number':
      return machine.protocol === 3 ? tableWith(machine, 'big_number', reply.digits) : reply.digits;
    case 'verbatim':
      return machine.protocol === 3 ? verbatimTable(machine, reply) : reply.value;
    case 'none':
      return false;
    default:
      return assertNever(reply);
  }
}

/** Returns the error table that `redis.call` raises and `redis.pcall` returns. */
export function errorTable(machine: Machine, text: string): LuaTable {
  const table = tableWith(machine, 'ignore_error_stats_update', true);
  table.set('err', text);
  return table;
}

function tableWith(machine: Machine, name: string, value: LuaValue): LuaTable {
  machine.allocate(tableBytes + hashSlotBytes);
  const table = new LuaTable(0, 1);
  table.set(name, value);
  return table;
}

function listTable(machine: Machine, items: readonly Reply[]): LuaTable {
  machine.allocate(tableBytes + items.length * arraySlotBytes);
  return LuaTable.fromList(items.map((item) => fromReply(machine, item)));
}

function mapTable(machine: Machine, entries: readonly (readonly [Reply, Reply])[]): LuaTable {
  const map = new LuaTable();
  for (const [key, value] of entries) {
    machine.allocate(hashSlotBytes);
    const keyValue = fromReply(machine, key);
    if (keyValue !== undefined) map.set(keyValue, fromReply(machine, value));
  }
  return tableWith(machine, 'map', map);
}

function setTable(machine: Machine, items: readonly Reply[]): LuaTable {
  const set = new LuaTable();
  for (const item of items) {
    machine.allocate(hashSlotBytes);
    const value = fromReply(machine, item);
    if (value !== undefined) set.set(value, true);
  }
  return tableWith(machine, 'set', set);
}

function verbatimTable(machine: Machine, reply: Extract<Reply, { kind: 'verbatim' }>): LuaTable {
  const verbatim = tableWith(machine, 'format', reply.format);
  verbatim.set('string', reply.value);
  return tableWith(machine, 'verbatim_string', verbatim);
}
