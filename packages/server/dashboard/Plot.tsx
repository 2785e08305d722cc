/** A line chart of the dashboard for some minutes, or up to a week. */
import type { ComponentChildren } from "preact"
import { useEffect, useRef } from "preact/hooks"
import UPlot from "uplot"
import { shortNumber, time } from "./format.ts"

export interface Line {
  readonly label: string
  /** A custom property of the style sheet, such as `--line-1`. */
  readonly color: string
  readonly values: ReadonlyArray<number | null>
}

interface Props {
  /** Shown beside the title. */
  readonly children?: ComponentChildren
  readonly title: string
  readonly unit: string
  /** Seconds since 1970, rising. */
  readonly times: ReadonlyArray<number>
  readonly lines: ReadonlyArray<Line>
}

const height = 140

/** With fewer values, each is shown as a point. */
const maxPoints = 2

/** The shortest time that a plot shows. */
const minSeconds = 60

const theme = matchMedia("(prefers-color-scheme: dark)")

const colorOf = (name: string) => getComputedStyle(document.documentElement).getPropertyValue(name).trim()

const date = (seconds: number): string => time(new Date(seconds * 1000))

/** Ticks that are days apart show the date, and those that are minutes apart no seconds. */
const tickOf = (seconds: number, apart: number): string =>
  apart >= 43_200 ? date(seconds).slice(5, apart >= 86_400 ? 10 : 16) : date(seconds).slice(11, apart >= 60 ? 16 : 19)

const optionsOf = (width: number, { lines, unit }: Props): UPlot.Options => {
  const axis = {
    font: `11px ${getComputedStyle(document.documentElement).fontFamily}`,
    stroke: () => colorOf("--muted"),
    grid: { stroke: () => colorOf("--grid"), width: 1 },
    ticks: { show: false }
  }
  return {
    width,
    height,
    legend: { live: true, markers: { width: 0, fill: (_, i) => `var(${lines[i - 1]?.color})` } },
    cursor: { y: false },
    padding: [8, 28, 0, 0],
    scales: {
      x: { range: (_, min, max) => (max === null ? [0, 1] : [Math.min(min, max - minSeconds), max]) },
      y: { range: (_, __, max) => [0, Math.max(1, max) * 1.1] }
    },
    axes: [
      {
        ...axis,
        grid: { show: false },
        space: 90,
        size: 26,
        values: (_, ticks, __, ___, apart) => ticks.map((tick) => tickOf(tick, apart))
      },
      {
        ...axis,
        space: 28,
        size: unit === "" ? 44 : 64,
        values: (_, ticks) => ticks.map((tick) => `${tick < 10 ? tick : shortNumber(tick)} ${unit}`.trim())
      }
    ],
    series: [
      { value: (_, seconds: number | null) => (seconds === null ? "" : date(seconds).slice(5)) },
      ...lines.map(({ color, label }) => ({
        label,
        width: 1.5,
        fill: () => `${colorOf(color)}1c`,
        stroke: () => colorOf(color),
        // A line needs two values, so a few values are shown as points.
        points: {
          show: (plot: UPlot, i: number) =>
            Array.from(plot.data[i]!).filter((value) => value !== null).length < maxPoints
        },
        spanGaps: unit !== "",
        value: (_: UPlot, value: number | null) =>
          value === null ? "–" : `${value < 10 ? Math.round(value * 100) / 100 : Math.round(value)} ${unit}`.trim()
      }))
    ]
  }
}

export const Plot = (props: Props) => {
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<UPlot>(null)
  const data: UPlot.AlignedData = [[...props.times], ...props.lines.map(({ values }) => [...values])]
  useEffect(() => {
    const element = box.current!
    const made = new UPlot(optionsOf(element.clientWidth, props), data, element)
    plot.current = made
    const resized = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height }))
    resized.observe(element)
    const redraw = () => made.redraw()
    theme.addEventListener("change", redraw)
    return () => {
      resized.disconnect()
      theme.removeEventListener("change", redraw)
      made.destroy()
    }
  }, [])
  useEffect(() => {
    const made = plot.current!
    made.setData(data)
    // The legend shows the latest values, until somebody points at others.
    if (props.times.length > 0 && (made.cursor.idx ?? undefined) === undefined)
      made.setLegend({ idx: props.times.length - 1 })
  }, [props.times])
  return (
    <section class={props.times.length === 0 ? "card plot unmeasured" : "card plot"}>
      <h2>{props.title}</h2>
      {props.children}
      <div ref={box} role="img" aria-label={props.title} />
    </section>
  )
}

/** A line without axes, for a row of a table. */
export const Sparkline = ({ values }: { readonly values: ReadonlyArray<number> }) => {
  const most = Math.max(1, ...values)
  const points = values.map((value, i) => `${(60 * i) / Math.max(1, values.length - 1)},${15 - (14 * value) / most}`)
  return (
    <svg class="sparkline" viewBox="0 0 60 16" aria-hidden="true">
      <polyline points={points.join(" ")} />
    </svg>
  )
}
