/** One way to use one of the five clients, and the command that starts its driver. */
export interface Form {
  readonly title: string;
  readonly form: 'threads' | 'asyncio' | 'valkey' | 'go' | 'java' | 'csharp' | 'typescript';
  readonly command: readonly string[];
}
