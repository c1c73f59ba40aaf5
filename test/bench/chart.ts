export interface Bar {
  readonly label: string;
  /** Fencepost's figure, divided by that of Redis. */
  readonly ratio: number;
  readonly isHigherBetter: boolean;
}

const width = 740;
const barLeft = 300;
const barWidthMax = 380;
const lineHeight = 26;

/** The chart has its own background, because the page's theme can differ from the system's. */
const style = `
text { font: 14px system-ui, sans-serif; fill: #1f2328 }
.page { fill: #fff } .bar { fill: #6cb0f5 } line { stroke: #59636e; stroke-dasharray: 4 3 }
.heading { font-weight: 600 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .page { fill: #0d1117 } .bar { fill: #1f6feb } line { stroke: #9198a1 }
}`;

/** Returns an SVG image with two groups of bars, each with its own scale. */
export function drawChart(all: readonly Bar[]): string {
  const parts: string[] = [];
  let y = 0;
  for (const isHigherBetter of [true, false]) {
    const bars = all.filter((bar) => bar.isHigherBetter === isHigherBetter);
    const scale = barWidthMax / Math.max(1.25, ...bars.map(({ ratio }) => ratio));
    const redisX = Math.round(barLeft + scale);
    const heading = isHigherBetter ? 'Throughput: more is better' : 'Time: less is better';
    y += lineHeight + 6;
    const lineEnd = y + bars.length * lineHeight + 8;
    parts.push(
      `<text class="heading" x="12" y="${y}">${heading}</text>`,
      `<text x="${redisX}" y="${y}" text-anchor="middle">Redis = 1</text>`,
    );
    const line = `<line x1="${redisX}" x2="${redisX}" y1="${y + 6}" y2="${lineEnd}"/>`;
    for (const { label, ratio } of bars) {
      y += lineHeight;
      const length = Math.round(ratio * scale);
      parts.push(
        `<text x="12" y="${y}">${label}</text>`,
        `<rect class="bar" x="${barLeft}" y="${y - 14}" width="${length}" height="18"/>`,
        `<text x="${width - 12}" y="${y}" text-anchor="end">${ratio.toFixed(2)}</text>`,
      );
    }
    parts.push(line);
    y += 12;
  }
  const size = `width="${width}" height="${y + 8}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} viewBox="0 0 ${width} ${y + 8}" role="img">`,
    '<title>Fencepost relative to Redis with appendfsync always</title>',
    `<style>${style}\n</style>`,
    `<rect class="page" ${size} rx="6"/>`,
    ...parts,
    '</svg>\n',
  ].join('\n');
}
