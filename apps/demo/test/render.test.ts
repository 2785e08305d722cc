/** Tests how the demo draws its progress, in a terminal and in a log. */
import { assert, describe, it } from "@effect/vitest"
import { excerpt, render, MAX_SHOWN_LENGTH } from "../src/SearchResult.ts"
import { bar, line, view, type Progress } from "../src/Progress.ts"
import { Lines } from "../src/terminal.ts"
import { roundLine } from "../src/Tour.ts"
import { nothingYet } from "../src/Worker.ts"

const none: Progress = {
  filesDone: 0,
  filesTotal: 0,
  words: 0,
  commits: 0,
  conflicts: 0,
  seconds: 0,
  members: [],
  kills: 0,
  renames: 0,
  takenOver: 0
}

describe("progress", () => {
  it("a bar fills in eighths and keeps its width", () => {
    assert.deepStrictEqual(
      [0, 0.5, 9 / 16, 1, 7, -1].map((share) => bar(share, 2)),
      ["░░", "█░", "█▏", "██", "██", "░░"]
    )
  })

  it("shows files, words, commits and conflicts", () => {
    const text = line({ ...none, filesDone: 1, filesTotal: 4, words: 12_345, commits: 7, conflicts: 2 })
    assert.strictEqual(text, `${"█".repeat(6)}${"░".repeat(18)} 1/4 files  12,345 words  7 commits  2 conflicts`)
  })

  it("shows a full bar if there is nothing to do", () => {
    const text = line(none)
    assert.strictEqual(text, `${"█".repeat(24)} 0/0 files  0 words  0 commits`)
  })
})

describe("a round of the tour", () => {
  it("draws the share of the attempts that conflicted, and names those that gave up", () => {
    const shown = (gaveUp: number) =>
      roundLine({ code: "code", committed: 30, conflicts: 10, gaveUp }).replaceAll(/ +/g, " ")
    assert.strictEqual(shown(0), ` code ${"█".repeat(4)}${"░".repeat(12)} 10 conflicts 30 committed`)
    assert.match(shown(10), /30 committed, 10 gave up$/)
  })
})

describe("processes", () => {
  it("have one line each, with their number of kills and their current file", () => {
    const tally = { commits: 9, conflicts: 1, batches: 1, at: "src/a.ts" }
    const [head, first, second, ...rest] = view({
      ...none,
      kills: 1,
      takenOver: 2,
      members: [
        { pid: 41, state: "working", tally, files: 3, words: 1200, dead: [40] },
        { pid: 42, state: "starting", tally: nothingYet, files: 1, words: 0, dead: [] }
      ]
    })
    assert.match(head!, /0 commits {2}1 kill {2}2 taken over$/)
    assert.strictEqual(first, "  ▶      41 ██████░░      3 files      1,200 words       9 commits  † 1  src/a.ts")
    assert.strictEqual(second, "  …      42 ██░░░░░░      1 files          0 words       0 commits")
    assert.deepStrictEqual(rest, [])
  })
})

describe("lines", () => {
  const written = (isTTY: boolean) => {
    let text = ""
    const lines = new Lines({ isTTY, columns: 5, rows: 3, write: (more) => (text += more) })
    lines.show(["one", "too long"], false)
    lines.show(["two", "b", "no room"], true)
    return text
  }

  it("overwrite themselves on a terminal, cut to its size", () => {
    assert.strictEqual(written(true), "\rone\u001b[K\ntoo \u001b[K\u001b[J\r\u001b[1Atwo\u001b[K\nb\u001b[K\u001b[J\n")
  })

  it("are written once and in full if the output is not a terminal", () => {
    assert.strictEqual(written(false), "two\nb\nno room\n")
  })
})

describe("answer", () => {
  it("lists the matching lines of a search, and the number of lines not shown", () => {
    const places = [{ path: "a.ts", line: 3, text: "  const   schedule = 1 " }]
    assert.strictEqual(
      render({ word: "schedule", files: 2, lines: 4, places }),
      '"schedule": 4 lines in 2 files\n  a.ts:3: const schedule = 1\n  … and 3 lines more (--limit shows more)'
    )
    assert.strictEqual(render({ word: "nope", files: 0, lines: 0, places: [] }), '"nope" is not in the index')
  })

  it("a long line is cut around the word", () => {
    const shown = excerpt(`${"x ".repeat(500)}Needle${" y".repeat(500)}`, "needle")
    assert.include(shown, "Needle")
    assert.isAtMost(shown.length, MAX_SHOWN_LENGTH + 2)
    assert.match(shown, /^….*…$/)
  })
})
