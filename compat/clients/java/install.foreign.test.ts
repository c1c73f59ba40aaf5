import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { askOnce } from '../../../test/harness/connection.ts';
import { withServer } from '../../harness/target.ts';
import { blocksOf, startGuideCluster } from '../guide.ts';
import { run } from '../run.ts';
import { pathOf, prepare } from './form.ts';

/* Installs the package outside the checkout, and runs the code of its README and its guide. */

const packageFolder = pathOf('../../../clients/java');
const [readme, guide] = [join(packageFolder, 'README.md'), pathOf('../../../docs/use/java.md')];
const [fromCheckout = '', fromArchive = '', runMain = ''] = blocksOf(readme, 'sh');
const [example = '', fixture = ''] = blocksOf(readme, 'java');
const archive = `fencepost-${fencepostVersion}.jar`;

describe.skipIf(prepare().length === 0)('the package for Java', { timeout: 600_000 }, () => {
  let folder: string;
  let project: string;
  let variables: Record<string, string>;
  const shell = (commands: string) => run(['sh', '-ec', commands], project, variables);
  const write = (name: string, text: string) => fs.writeFileSync(join(project, name), text);
  const launch = (source: string) => {
    write('Main.java', source);
    return shell(runMain);
  };

  beforeAll(async () => {
    folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-java-'));
    project = join(folder, 'project');
    const [CHECKOUT, repository] = [join(folder, 'checkout'), join(folder, 'repository')];
    const filter = (path: string) => path !== join(packageFolder, 'target');
    fs.cpSync(packageFolder, join(CHECKOUT, 'clients/java'), { recursive: true, filter });
    fs.symlinkSync(pathOf('../../../bin/fencepost.js'), join(folder, 'fencepost'));
    fs.mkdirSync(join(project, 'src/test/java'), { recursive: true });
    // The test installs into its own repository, and only reads the user's.
    const flags = `-Dmaven.repo.local=${repository} -Dmaven.repo.local.tail=~/.m2/repository`;
    const MAVEN_ARGS = `${process.env.MAVEN_ARGS ?? ''} -B ${flags}`;
    variables = { CHECKOUT, MAVEN_ARGS, PATH: [folder, process.env.PATH].join(delimiter) };
    await shell(fromCheckout);
    // Another machine has only the archive.
    fs.rmSync(join(repository, 'example'), { recursive: true });
    fs.renameSync(join(CHECKOUT, 'clients/java/target', archive), join(project, archive));
    fs.rmSync(CHECKOUT, { recursive: true });
    await shell(fromArchive);
    write('pom.xml', projectFile());
  }, 600_000);

  afterAll(() => fs.rmSync(folder, { recursive: true }));

  test("installs from an archive with the server's version, and takes a lock", async () => {
    await withServer({}, async ({ port }) => {
      const output = await launch(example.replace('7379', String(port)));
      expect(output).toMatch(/^writing with token \d+\n/);
      expect(await askOnce({ port }, ['KEYS', '*'], 30_000)).toEqual([]);
    });
    expect(fs.readFileSync(join(project, 'classpath'), 'utf8')).toContain(archive);
  });

  test('passes the test in its README, whose fixture starts a server', async () => {
    write('src/test/java/ReportTest.java', fixture);
    expect(await shell('mvn test')).toContain('Tests run: 1, Failures: 0, Errors: 0, Skipped: 0');
  });

  test('runs the examples of its guide on three nodes with TLS', async () => {
    const { group, files, withAddresses } = await startGuideCluster();
    for (const [name, text] of Object.entries(files)) write(name, text);
    await shell(blocksOf(guide, 'sh').join(''));
    const output = await launch(withAddresses(programOfGuide()));
    expect(output.replace(/^SLF4J.*\n/gm, '').replace(/\d{13,}|PT[\d.]+S/g, 'N')).toBe(
      [
        'saving with N\n'.repeat(3),
        'the leader is 10.0.0.7:8080\n',
        ...['WAIT', 'ACQUIRE', 'RELEASE'].map((stage) => `${stage} [app:traced] N\n`),
      ].join(''),
    );
    expect(await group.ask(1, 'KEYS', '*')).toEqual([]);
  });
});

/** Returns a project with the README's dependency, and the package's JUnit and plugins. */
function projectFile(): string {
  const own = fs.readFileSync(join(packageFolder, 'pom.xml'), 'utf8');
  return own
    .replace('example.fencepost', 'com.example')
    .replace('<artifactId>fencepost<', '<artifactId>report<')
    .replace(/<dependency>.*?<\/dependency>/s, blocksOf(readme, 'xml').join(''));
}

/** The leader follows its own election, until it has seen itself. */
function programOfGuide(): string {
  const [connect, hold, several, elect, follow, trace] = blocksOf(guide, 'java');
  return `import fencepost.*;
    import redis.clients.jedis.*;
    Locks shared;
    void main() throws Exception {
      ${connect}
      shared = locks;
      ${[hold, several, elect, trace].join('')}
      traced.acquire("app:traced").close();
      client.close();
    }
    void save(long token) { IO.println("saving with " + token); }
    void lead(Lease lease) throws Exception { var locks = shared; ${follow} }
    void announce(String leader) { IO.println("the leader is " + leader); shared.close(); }`;
}
