import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { reservePorts } from './free-port.ts';
import { writeLinkedArchive } from './linux-archive.ts';
import { printedCommands } from './manual.ts';
import { fencepostCommand, productEnvironment, repositoryFolder } from './product.ts';

/**
 * A workstation and machines for pasting the operators' guides, on Linux. A machine is a folder and
 * a loopback address. `site-tools.sh` stands in for ssh, npm and systemd; the guests have the real
 * ones. Each paste is a new shell, which has no login unless it loads one.
 */
export class Site {
  readonly #root = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'fencepost-site-')));
  readonly workstation = join(this.#root, 'workstation');
  readonly #network: string;
  /** The real last byte for the guides' address 10.0.0.N, if that isn't N. */
  readonly #swapped = new Map<number, number>();

  /** The reserved number gives the site its own addresses, so it can use the guides' ports. */
  static async create(): Promise<Site> {
    const number = await reservePorts(1);
    return new Site(`127.${number >> 8}.${number & 255}`);
  }

  private constructor(network: string) {
    this.#network = network;
    for (const name of ['workstation', 'bin', 'hosts']) fs.mkdirSync(join(this.#root, name));
    const tools = join(repositoryFolder(), 'test/harness/site-tools.sh');
    for (const name of 'chown id journalctl npm scp ssh sudo sync systemctl useradd'.split(' ')) {
      const script = `#!/bin/sh\nexec sh "${tools}" ${name} "$@"\n`;
      fs.writeFileSync(join(this.#root, 'bin', name), script, { mode: 0o755 });
    }
    fs.symlinkSync(fencepostCommand, join(this.#root, 'bin/fencepost'));
    this.writeArchive(repositoryFolder());
    for (const number of [1, 2, 3]) this.addMachine(number);
  }

  /** The Linux archive only links to a build. */
  writeArchive(build: string, version?: string): void {
    writeLinkedArchive(this.workstation, { build, version });
  }

  addressOf(number: number): string {
    return `${this.#network}.${this.#swapped.get(number) ?? number}`;
  }

  /** Exchanges the meaning of two of the guides' addresses. */
  swap(one: number, other: number): void {
    const [first, second] = [this.#swapped.get(one) ?? one, this.#swapped.get(other) ?? other];
    this.#swapped.set(one, second).set(other, first);
  }

  here(text: string): string {
    return text
      .replaceAll('linux-x64', `linux-${process.arch}`)
      .replace(/\b10\.0\.0\.(\d+)/g, (_, number) => this.addressOf(Number(number)));
  }

  addMachine(number: number): void {
    const machine = fs.mkdtempSync(join(this.#root, 'machine-'));
    for (const path of ['etc/systemd/system', 'home', 'opt', 'usr/local/bin', 'var/lib']) {
      fs.mkdirSync(join(machine, path), { recursive: true });
    }
    fs.symlinkSync(machine, this.pathOn(number));
  }

  moveMachine({ from, to }: { from: number; to: number }): void {
    fs.renameSync(this.pathOn(from), this.pathOn(to));
  }

  async loseMachine(number: number): Promise<void> {
    await this.on(number, 'systemctl kill');
    fs.unlinkSync(this.pathOn(number));
  }

  pathOn(number: number, path = ''): string {
    return join(this.#root, 'hosts', this.addressOf(number), path);
  }

  read(name: string): string {
    return fs.readFileSync(join(this.workstation, name), 'utf8');
  }

  write(name: string, text: string): void {
    fs.writeFileSync(join(this.workstation, name), text);
  }

  /** Runs commands on the workstation, and returns their standard output. */
  async paste(script: string, variables: NodeJS.ProcessEnv = {}): Promise<string> {
    const PATH = `${join(this.#root, 'bin')}${delimiter}${process.env.PATH}`;
    const site = { SITE: this.#root, NODE: process.execPath, no_proxy: '*' };
    const env = { ...productEnvironment(), PATH, ...site, ...variables };
    const options = { cwd: this.workstation, env, timeout: 400_000 };
    return (await promisify(execFile)('sh', ['-ec', this.here(script)], options)).stdout;
  }

  asAdmin(script: string): Promise<string> {
    return this.paste(`. ./cluster.env\n${script}`);
  }

  /** Runs commands on a machine, and continues after a failed one, as a terminal does. */
  on(number: number, script: string): Promise<string> {
    return this.paste(`ssh 10.0.0.${number} "$SCRIPT"`, { SCRIPT: this.here(script) });
  }

  /** Pastes a block that runs `cluster setup`, and then the commands that it prints. */
  async install(block: string): Promise<string> {
    return await this.paste(printedCommands(await this.asAdmin(block)));
  }

  async remove(): Promise<void> {
    await this.paste('for each in "$SITE"/machine-*; do MACHINE=$each systemctl kill; done');
    fs.rmSync(this.#root, { recursive: true, force: true });
  }
}
