import { once } from 'node:events';
import type { Writable } from 'node:stream';
import { jsonText } from '../base/json-text.ts';
import { displayText, quoteText } from '../base/lossless-text.ts';

type Cell = string | number | null | undefined;

type ToRows<Item> = (item: Item) => readonly (readonly Cell[])[];

/** Fields that have another name in JSON, as in Kahuna. */
const jsonNames: ReadonlyMap<string, string> = new Map([
  ['name', 'resource'],
  ['token', 'fencingToken'],
]);

const styles = { bold: 1, green: 32, yellow: 33 } as const;

/** Prints results as text, or with `--json` as one JSON object per line. */
export class Output {
  readonly #stream: Writable;
  readonly #isJson: boolean;
  readonly #hasColors: boolean;

  constructor(stream: Writable & { readonly hasColors?: () => boolean }, isJson: boolean) {
    this.#stream = stream;
    this.#isJson = isJson;
    // Only terminals have this method. It also respects the variables NO_COLOR and TERM.
    this.#hasColors = stream.hasColors?.() ?? false;
  }

  /** Prints the text if there is one, or the result as JSON. A list becomes one line per item. */
  print(result: object | readonly object[], text?: string): void {
    const lines = this.#isJson ? [result].flat().map(toJson) : [text ?? []].flat();
    for (const line of lines) this.#stream.write(`${line}\n`);
  }

  /** Prints a table with a highlighted head, or with `--json` one object per item. */
  printTable<Item extends object>(
    items: readonly Item[],
    heads: readonly string[],
    toRows: ToRows<Item>,
  ): void {
    for (const chunk of this.#chunksOf(items, heads, toRows)) this.#stream.write(chunk);
  }

  /** Like `printTable`, but waits for a slow reader. It iterates over the items twice. */
  async streamTable<Item extends object>(
    items: Iterable<Item>,
    heads: readonly string[],
    toRows: ToRows<Item>,
  ): Promise<void> {
    for (const chunk of this.#chunksOf(items, heads, toRows)) {
      this.#stream.write(chunk);
      if (this.#stream.writableNeedDrain) await once(this.#stream, 'drain');
    }
  }

  /** Adds a colour if the terminal supports it. */
  paint(style: keyof typeof styles, text: string): string {
    return this.#hasColors ? `\x1b[${styles[style]}m${text}\x1b[0m` : text;
  }

  *#chunksOf<Item extends object>(
    items: Iterable<Item>,
    heads: readonly string[],
    toRows: ToRows<Item>,
  ): Generator<string> {
    const widths = this.#isJson ? undefined : widthsOf(items, heads, toRows);
    let chunk = widths ? `${this.paint('bold', formatRow(heads, widths))}\n` : '';
    for (const item of items) {
      const lines = widths ? toRows(item).map((row) => formatRow(row, widths)) : [toJson(item)];
      for (const line of lines) chunk += `${line}\n`;
      if (chunk.length < chunkLength) continue;
      yield chunk;
      chunk = '';
    }
    yield chunk;
  }
}

const chunkLength = 16 * 1024;

function toJson(result: object): string {
  return jsonText(result, jsonNames);
}

/** A longer cell overflows. Otherwise, one long name would add its length to every row. */
const columnWidthMax = 80;

/** Formats a table with aligned columns. */
export function formatTable(heads: readonly string[], rows: readonly (readonly Cell[])[]): string {
  const widths = widthsOf(rows, heads, (row) => [row]);
  return [heads, ...rows].map((row) => `${formatRow(row, widths)}\n`).join('');
}

function widthsOf<Item>(
  items: Iterable<Item>,
  heads: readonly string[],
  toRows: ToRows<Item>,
): readonly number[] {
  let widths = heads.map((head) => formatCell(head).length);
  for (const item of items) {
    for (const row of toRows(item)) {
      widths = widths.map((width, at) => Math.max(width, formatCell(row[at]).length));
    }
  }
  return widths.map((width) => Math.min(width, columnWidthMax));
}

function formatRow(row: readonly Cell[], widths: readonly number[]): string {
  const cells = row.map((cell, at) => formatCell(cell).padEnd(widths[at] ?? 0));
  return cells.join('  ').trimEnd();
}

/** Shows an empty cell as `-`. */
export function formatCell(value: Cell): string {
  const text = escapeControls(String(value ?? ''));
  return text === '' ? '-' : text;
}

/** Shows a name or an owner so that it can't be taken for another one, or for an empty cell. */
export function nameCell(text: string | null): string | null {
  if (text === null) return null;
  return text === '-' || text.includes('  ') ? quoteText(text) : displayText(text);
}

/** Clients choose the names of locks and owners, and could otherwise send codes to the terminal. */
export function escapeControls(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu, (each) => quoteText(each).slice(1, -1));
}
