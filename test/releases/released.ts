/** The released commits, the oldest first. docs/internals/RELEASES.md says how this list grows. */
export const released: ReadonlyArray<string> = [
  "634d63edc68ac95ffc7fac19be48ac1bf9a68760",
  "8045a955e42fed40d1814da94bd410e084b0aa80",
  "2f76a096e990814eca53c4cbbe9d63a47949e1bb"
]
