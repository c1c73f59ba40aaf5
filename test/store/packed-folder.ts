import fs from 'node:fs';
import path from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';

/** Packs all files except the reserved disk space and LevelDB's own lock and log files. */
export function pack(folder: string): Buffer {
  const files = fs
    .readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => !/\bballast$|LOCK$|LOG(\.old)?$/.test(name))
    .filter((name) => fs.statSync(path.join(folder, name)).isFile())
    .map((name) => [name, fs.readFileSync(path.join(folder, name), 'base64')]);
  return gzipSync(JSON.stringify(Object.fromEntries(files)), { level: 9 });
}

export function unpack(archive: Buffer, folder: string): void {
  const files: Record<string, string> = JSON.parse(gunzipSync(archive).toString());
  for (const [name, content] of Object.entries(files)) {
    const file = path.join(folder, name);
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.writeFileSync(file, content, 'base64');
  }
}
