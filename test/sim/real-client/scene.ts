import type { FencepostClient } from '../../../src/client/client.ts';
import { replyMsDefault } from '../../../src/client/routing/nodes.ts';
import type { Knobs } from '../profile.ts';
import { QuietCluster } from '../scenarios/quiet-cluster.ts';
import { replaceRuntime } from './app-process.ts';
import type { Application } from './application.ts';
import type { Applications } from './applications.ts';
import type { SimConnection } from './sim-connection.ts';

export type Task<Result> = (client: FencepostClient) => Promise<Result>;

/** No scene takes as long. */
const patienceMs = 120_000;

/** Real clients of a simulated cluster, whose only calls and faults come from a test. */
export class Scene {
  readonly cluster: QuietCluster;
  /** Restores the real timers and sockets. */
  readonly end: () => void;
  readonly #applications: Applications;

  static async start(nodeCount: number, knobs: Partial<Knobs> = {}): Promise<Scene> {
    const workload = { batchCountMax: 200, databases: [0], prefix: '' };
    const options = { seed: 1, nodeCount, partitionCount: 1, knobs, workload };
    return new Scene(await QuietCluster.start(options));
  }

  private constructor(cluster: QuietCluster) {
    const { applications, scheduler } = cluster.world;
    if (applications === undefined) throw new RangeError('a world with a workload has them');
    this.cluster = cluster;
    this.#applications = applications;
    this.end = replaceRuntime(scheduler);
  }

  /** Starts an application whose client knows all nodes, and has connected to the leader. */
  async open(): Promise<Application> {
    const others = this.cluster.nodes.filter((node) => node !== this.cluster.leader);
    const nodeIds = [this.cluster.leader, ...others].map(({ nodeId }) => nodeId);
    const application = this.#applications.add({ nodeIds, timeoutMs: replyMsDefault });
    await this.run(application, (client) => client.get('nothing'));
    return application;
  }

  connectionsOf({ name }: Application): readonly SimConnection[] {
    return this.#applications.faults.connectionsOf(name);
  }

  /** Starts a task in the application's process. It makes progress only while time passes. */
  begin<Result>({ process, client }: Application, task: Task<Result>): Promise<Result> {
    const result = new Promise<Result>((resolve) => {
      process.schedule(0, 'poll', () => resolve(task(client)));
    });
    // The test awaits the result later.
    result.catch(() => undefined);
    return result;
  }

  run<Result>(application: Application, task: Task<Result>): Promise<Result> {
    return this.finish(this.begin(application, task));
  }

  /** Lets time pass until the promise has settled. */
  async finish<Result>(promise: Promise<Result>): Promise<Result> {
    let isSettled = false;
    void Promise.allSettled([promise]).then(() => {
      isSettled = true;
    });
    for (let ms = 0; !isSettled; ms += 5) {
      if (ms > patienceMs) throw new Error('the promise never settles');
      await this.wait(5);
    }
    return await promise;
  }

  wait(ms: number): Promise<void> {
    return this.cluster.wait(ms);
  }

  /** The keys that are held according to the committed log. */
  get heldKeys(): readonly string[] {
    return this.#applications.holds.held.map(({ key }) => key);
  }
}
