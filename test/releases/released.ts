/** The released commits, the oldest first. docs/internals/RELEASES.md says how this list grows. */
export const released: ReadonlyArray<string> = [
  "634d63edc68ac95ffc7fac19be48ac1bf9a68760",
  "8045a955e42fed40d1814da94bd410e084b0aa80",
  "74f789231544c5c3478d9c494ed90be67e103f40",
  "b393aac0df0ba250a257994d9bdfa05a9f0dfb00",
  "5880a7823e91974e9f4404f0e20ca01848647872",
  "bbf5a7052e415d464fe28cdaa1bb05fda45b124a",
  "5f2c8ea6bb01de7135c92413273aac773262aaf0"
]
