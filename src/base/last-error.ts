import { limits } from './limits.ts';

/** Returns a text such as `not reachable (connect ECONNREFUSED 10.0.0.3:17379)`. */
export function withLastError(text: string, lastError: string | undefined): string {
  return lastError === undefined ? text : `${text} (${lastError})`;
}

/** Returns a field for a log line with the last error of each node, if any node has one. */
export function lastErrorsField(
  nodes: readonly { readonly nodeId: number; readonly lastError?: string | undefined }[],
): { readonly lastErrors?: string } {
  const texts = nodes.flatMap(({ nodeId, lastError }) =>
    lastError === undefined ? [] : `node ${nodeId}: ${lastError}`,
  );
  return texts.length === 0 ? {} : { lastErrors: texts.join('; ') };
}

/** Makes an error fit into one line of a reply. Its text may come from another machine. */
export function printableError(text: string): string {
  return text
    .slice(0, limits.peerErrorLengthMax)
    .replace(/[^ -~]+/g, ' ')
    .trim();
}
