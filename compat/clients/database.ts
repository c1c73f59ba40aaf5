import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';

/** SQLite with a row for each lock, which checks tokens as docs/use/tokens.md shows. */
export class Database {
  readonly #process = spawn('sqlite3', ['-bail', ':memory:']);
  readonly #replies: ((line: string) => void)[] = [];

  constructor() {
    createInterface(this.#process.stdout).on('line', (line) => this.#replies.shift()?.(line));
    this.#process.stdin.write('CREATE TABLE report (id TEXT PRIMARY KEY, token BIGINT);\n');
  }

  /** Returns whether the database has accepted the write. */
  async write(id: string, token: number): Promise<boolean> {
    const count = new Promise<string>((resolve) => this.#replies.push(resolve));
    this.#process.stdin.write(
      `INSERT OR IGNORE INTO report VALUES ('${id}', 0);
       UPDATE report SET token = ${token} WHERE id = '${id}' AND token <= ${token};
       SELECT changes();\n`,
    );
    return (await count) === '1';
  }

  close(): void {
    this.#process.stdin.end();
  }
}
