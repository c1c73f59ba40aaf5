import { HostNames } from '../../src/dial/host-name.ts';

/** IP addresses, or the code of an error. */
type Answer = readonly string[] | 'ENOTFOUND' | 'EAI_AGAIN';

/** Answers lookups as the test says. Those of other names wait until `set` gives an answer. */
export class NameServer {
  readonly asked: string[] = [];
  readonly hostNames = new HostNames(({ host }) => this.lookUp(host));
  readonly #answers = new Map<string, Answer | undefined>();
  #waiting: (() => void)[] = [];

  set(host: string, answer: Answer | undefined): this {
    this.#answers.set(host, answer);
    for (const wake of this.#waiting.splice(0)) wake();
    return this;
  }

  async lookUp(host: string): Promise<readonly string[]> {
    this.asked.push(host);
    for (;;) {
      const answer = this.#answers.get(host);
      if (typeof answer === 'object') return answer;
      if (answer !== undefined) {
        const failure = new Error(`getaddrinfo ${answer} ${host}`);
        throw Object.assign(failure, { code: answer, syscall: 'getaddrinfo' });
      }
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }
}
