/** Draws ratios as bars that start at 1. The scale is logarithmic, so half the rate is as long as twice the rate. Pure. */
import { type Figure, times } from "./report.ts"

export interface Bar {
  readonly label: string
  readonly peer: string
  readonly ratio: Figure
}

/** In pixels. The plot lies between the labels and the names of the peers. */
const layout = { width: 900, left: 300, right: 710, top: 48, row: 26, bar: 14, bottom: 32 }

const colors = { faster: "#0072b2", slower: "#d55e00", text: "#1f2328", line: "#59636e", grid: "#d1d9e0" }

const text = (x: number, y: number, anchor: string, content: string): string =>
  `<text x="${x}" y="${y}" text-anchor="${anchor}">${content.replaceAll("&", "&amp;").replaceAll("<", "&lt;")}</text>`

const line = (from: string, to: string, color: string, width = 1): string =>
  `<path d="M${from} ${to}" stroke="${color}" stroke-width="${width}"/>`

/** Returns an SVG image, with the best ratio first. */
export const chartOf = (bars: ReadonlyArray<Bar>): string => {
  const { bar, bottom, left, right, row, top, width } = layout
  const powers = bars.flatMap(({ ratio }) => [Math.log2(ratio.min), Math.log2(ratio.max)])
  // One more power of two on each side leaves room for the figures.
  const [low, high] = [Math.floor(Math.min(0, ...powers)) - 1, Math.ceil(Math.max(0, ...powers)) + 1]
  const xOf = (ratio: number): number => Math.round(left + ((Math.log2(ratio) - low) / (high - low)) * (right - left))
  const end = top + bars.length * row
  const grid = Array.from({ length: high - low - 1 }, (_, i) => 2 ** (low + 1 + i)).flatMap((tick) => [
    line(`${xOf(tick)},${top}`, `${xOf(tick)},${end}`, tick === 1 ? colors.line : colors.grid),
    text(xOf(tick), end + 18, "middle", tick < 1 ? `1/${1 / tick}` : `${tick}x`)
  ])
  const rows = bars
    .toSorted((a, b) => b.ratio.median - a.ratio.median)
    .flatMap(({ label, peer, ratio: { max, median, min } }, i) => {
      const [y, isFaster] = [top + (i + 0.5) * row, median >= 1]
      return [
        text(12, y + 4, "start", label),
        line(`${xOf(1)},${y}`, `${xOf(median)},${y}`, isFaster ? colors.faster : colors.slower, bar),
        line(`${xOf(min)},${y}`, `${xOf(max)},${y}`, colors.text),
        isFaster ? text(xOf(max) + 6, y + 4, "start", times(median)) : text(xOf(min) - 6, y + 4, "end", times(median)),
        text(right + 12, y + 4, "start", peer)
      ]
    })
  const heads = [
    text(12, 28, "start", "Work, and Weft's store"),
    text(xOf(1) - 10, 28, "end", "← Weft is slower"),
    text(xOf(1) + 10, 28, "start", "Weft is faster →"),
    text(right + 12, 28, "start", "Peer")
  ]
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" viewBox="0 0 ${width} ${end + bottom}" font-family="sans-serif" font-size="13" fill="${colors.text}">
<rect width="100%" height="100%" fill="white"/>
<g font-weight="bold">${heads.join("")}</g>
${[...grid, ...rows].join("\n")}
</svg>
`
}
