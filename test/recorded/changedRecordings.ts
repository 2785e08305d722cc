/** Finds recordings that were changed after their folder was first committed. */
import { execFileSync } from "node:child_process"

/**
 * Lists each file that differs from the first commit with its folder, in `HEAD` or in the working tree. Commits before
 * `since` don't count. `directory` contains the folders. Only those that are `kept` count.
 */
export const changedRecordings = (
  directory: string,
  since: string,
  kept: ReadonlyArray<string>
): ReadonlyArray<string> => {
  const git = (...args: ReadonlyArray<string>) =>
    execFileSync("git", args, { cwd: directory, encoding: "utf8" }).split("\n").filter(Boolean)
  const firstCommits = new Map<string, string>()
  for (const commit of [
    since,
    ...git("rev-list", "--reverse", "--topo-order", "--full-history", `${since}..HEAD`, "--", ".")
  ])
    for (const folder of git("ls-tree", "-d", "--name-only", commit))
      if (kept.includes(folder) && !firstCommits.has(folder)) firstCommits.set(folder, commit)
  const diff = ["diff", "--name-only", "--no-renames", "--relative"]
  const changed = [...firstCommits].flatMap(([folder, first]) => [
    ...git(...diff, first, "HEAD", "--", folder),
    ...git(...diff, first, "--", folder),
    ...git("ls-files", "--others", "--", folder)
  ])
  return [...new Set(changed)].toSorted()
}
