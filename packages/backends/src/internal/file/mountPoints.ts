/**
 * Refuses a store whose file is mounted without its folder, as by `docker run -v ./shop.weft:/app/shop.weft`. Each
 * container would have a write-ahead log of its own, which no other one sees, and which ends with the container.
 */
import * as fs from "node:fs"
import { invalidInput } from "@weft/domain/internal/errors"

/**
 * Asks Linux for all mount points (proc_pid_mountinfo(5)). Comparing device numbers would not do: on an overlay file
 * system, an ordinary file and its folder have different ones, too.
 */
const mountPoints = (): ReadonlyArray<string> => {
  try {
    return fs
      .readFileSync("/proc/self/mountinfo", "utf8")
      .split("\n")
      .map((line) => line.split(" ")[4] ?? "")
      .map((point) => point.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(parseInt(octal, 8))))
  } catch {
    // Other systems have no such list.
    return []
  }
}

/** `file` is an absolute path without symbolic links. */
export const refuseMountPoint = (file: string): void => {
  if (!mountPoints().includes(file)) return
  throw invalidInput(
    `The file ${file} is a mount point. Its latest commits would be in a log outside the mount, and get lost. Nothing was opened. Mount the folder of the store instead of its file.`
  )
}
