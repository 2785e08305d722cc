/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files belong to `quick`. */

/** The projects that `npm test` leaves out, and what they contain. */
export const slowProjects = {
  browser: "the web page in Chromium",
  ceph: "the Ceph store",
  chaos: "killed processes, failing disks and servers",
  laws: "the law suites on a file, PostgreSQL, Redis, Raft and a server",
  processes: "programs and commands in processes of their own",
  simulation: "long simulations, model checks, random histories, large sizes"
}

const filesEndingIn = (suffix: string): Array<string> =>
  ["packages/*/test", "apps/*/test", "test"].map((folder) => `${folder}/**/*${suffix}`)

const slow = Object.keys(slowProjects).map((name) => ({ name, include: filesEndingIn(`.${name}.test.ts`) }))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include) },
  ...slow
]
