import { findErrorKind } from '../../base/error-kind.ts';
import { jsonText } from '../../base/json-text.ts';
import { displayText } from '../../base/lossless-text.ts';
import {
  type DoctorReport,
  type FindingGroup,
  findDoctorReport,
} from '../../inspection/doctor-report.ts';
import { formatDuration } from '../duration.ts';
import { exitCodes } from '../exit-codes.ts';
import { escapeControls } from '../output.ts';
import { type CallOptions, sendCommand } from '../send-command.ts';

export interface DoctorFlags {
  readonly json?: boolean | undefined;
  /** Hides the groups that were last seen more than this many milliseconds ago. */
  readonly since?: number | undefined;
}

/**
 * `fencepost doctor`: shows the locking bugs that the cluster has seen in its clients.
 *
 * @returns the exit code, which indicates whether a group that is shown is serious
 */
export async function doctor({ json, since }: DoctorFlags, options: CallOptions): Promise<number> {
  const writeError = (line: string): void => options.writeError(explained(line));
  const answer = await sendCommand(['KDOCTOR'], { ...options, writeError });
  if (!answer.ok) return answer.exitCode;
  const all = findDoctorReport(answer.reply);
  if (all === undefined) {
    options.writeError("the server isn't Fencepost: its reply to KDOCTOR isn't a report");
    return exitCodes.failed;
  }
  const nowMs = Date.now();
  const findings = all.findings.filter(({ lastMs }) => !since || lastMs >= nowMs - since);
  const report = { ...all, findings };
  const hiddenCount = all.findings.length - findings.length;
  options.output.write(`${json ? jsonText(report) : formatReport(report, hiddenCount, nowMs)}\n`);
  return findings.some(({ serious }) => serious) ? exitCodes.unsafe : exitCodes.done;
}

const noStuckLockHint =
  'The doctor calls a lock stuck only if it is sure. To list the locks that clients are being ' +
  'refused, run: fencepost locks --sort blocked';

/** Adds the next step to an error reply. */
function explained(error: string): string {
  const kind = /kdoctor/i.test(error) ? findErrorKind(error) : undefined;
  if (kind === 'unknown-command') return "the server has no doctor: it isn't Fencepost";
  if (kind !== 'command-denied') return error;
  return `${error}. Log in as another user with --user, or allow it: ACL SETUSER NAME +kdoctor`;
}

/**
 * Formats a report for people. The verdict comes last, where it stays on the screen.
 *
 * @param hiddenCount how many groups `--since` hides
 */
function formatReport(report: DoctorReport, hiddenCount: number, nowMs: number): string {
  const { findings, omitted, sinceMs } = report;
  const watched = `${formatTime(sinceMs)} (${formatAge(sinceMs, nowMs)})`;
  const summary = [
    verdictOf(findings),
    `The server has been watching since ${watched}.`,
    hiddenCount > 0 && `--since hides ${plural(hiddenCount, 'older group')}.`,
    omitted > 0 &&
      `The list is incomplete: it omits ${plural(omitted, 'finding')}, because there were too ` +
        'many groups.',
    !findings.some(({ kind }) => kind === 'stuck-lock') && noStuckLockHint,
  ];
  const groups = findings.map((group) => formatGroup(group, nowMs));
  return [...groups, summary.filter(Boolean).join('\n')].join('\n\n');
}

function verdictOf(groups: readonly FindingGroup[]): string {
  if (groups.length === 0) return 'No findings for the keys that you may read.';
  const seriousCount = groups.filter(({ serious }) => serious).length;
  const verdict =
    seriousCount === 0
      ? 'none serious'
      : `${seriousCount} serious: a late holder had a successor, or a lock was taken away`;
  return `${plural(groups.length, 'group')} of findings, ${verdict}. See docs/use/doctor.md.`;
}

function formatGroup(group: FindingGroup, nowMs: number): string {
  const { kind, pattern, serious, count, overlaps, guarded, firstMs, lastMs, db } = group;
  const counts = [
    plural(count, 'time'),
    overlaps > 0 && `${formatCount(overlaps)} after another client got the lock`,
    guarded > 0 && `${formatCount(guarded)} stopped by the guard`,
  ];
  const first = count > 1 ? `, first at ${formatTime(firstMs)}` : '';
  const place = db === 0 ? '' : `, in database ${db}`;
  return [
    `${serious ? 'SERIOUS' : 'warning'}  ${kind}  ${displayText(pattern)}`,
    `  client:  ${formatClient(group)}`,
    `  count:   ${counts.filter(Boolean).join(', ')}`,
    `  last:    ${formatAge(lastMs, nowMs)}, at ${formatTime(lastMs)}${first}`,
    `  worst:   ${group.message}`,
    `           At ${formatTime(group.timeMs)}${place}.`,
    `  remedy:  ${group.remedy}`,
  ]
    .map(escapeControls)
    .join('\n');
}

function formatClient({ clientName, clientHost, clientUser }: FindingGroup): string {
  const place = clientHost === '*' ? 'on several hosts' : `(${clientHost})`;
  const client = `${clientName ? displayText(clientName) : 'without a name'} ${place}`;
  const hasUser = clientUser && clientUser !== 'default';
  return hasUser ? `${client}, user ${displayText(clientUser)}` : client;
}

function formatTime(timeMs: number): string {
  return new Date(timeMs).toISOString().replace(/\.\d+Z$/, 'Z');
}

/** The server's clock may be ahead of this machine's. */
function formatAge(timeMs: number, nowMs: number): string {
  return nowMs - timeMs < 2_000 ? 'just now' : `${formatDuration(nowMs - timeMs)} ago`;
}

function plural(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;
}

function formatCount(count: number): string {
  return count.toLocaleString('en');
}
