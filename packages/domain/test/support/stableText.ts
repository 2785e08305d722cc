import { tmpdir } from "node:os"

/**
 * Prepares a message for a snapshot. Removes stack frames, and replaces what differs between runs: temporary folders,
 * local ports, and the time and id in the key of a job.
 */
export const stableText = (text: string): string =>
  text
    .replaceAll(/\n +at .*/g, "")
    .replaceAll(`${tmpdir()}/`, "<tmp>/")
    .replaceAll(/<tmp>\/[\w.-]+/g, "<folder>")
    .replaceAll(/(127\.0\.0\.1|localhost):\d+/g, "$1:<port>")
    .replaceAll(/, \d+, "[\w.-]{13,}"\)/g, ", <time>, <id>)")
