/** The bytes of stored jobs. Other processes read them, so the format must not change. */
import { Buffer } from "node:buffer"
import { describe, expect, it } from "vitest"
import { type JobContent, decodeJob, type JobMetadata, encodeJob } from "../../../src/work/jobs/stored/JobValue.ts"
import { Value } from "../../../src/core/values/Value.ts"
import { encodeString } from "../../../src/core/values/ValueCodec.ts"

const metadata: JobMetadata = { state: "waiting", priority: 0, added: 5, ready: 5.5 }
const value = new Value(encodeString("hi", 258))

const roundTrip = (content: JobContent): JobContent => {
  const stored = encodeJob(content)
  expect(stored.size).toBe(stored.bytes.length)
  // Within a larger buffer, as a store may return it.
  return decodeJob(new Value(Buffer.concat([Buffer.from("xyz"), stored.bytes]).subarray(3)))
}

describe("a stored job", () => {
  it("encodes to the expected bytes", () => {
    const text = Buffer.from(encodeJob({ metadata, value }).bytes).toString("latin1")
    expect(text).toBe(`\x08\x01\x02\0\0\0\x36${JSON.stringify(metadata)}\x03\x01\x02hi`)
  })

  it("round-trips through encoding and decoding", () => {
    for (const failure of [undefined, "ascii", "Zeichen für ☃ und 𝄞"]) {
      const read = roundTrip({ metadata: { ...metadata, failure }, value })
      expect(read.metadata).toEqual(JSON.parse(JSON.stringify({ ...metadata, failure })))
      expect([...read.value!.bytes]).toEqual([...value.bytes])
    }
    expect(roundTrip({ metadata, value: undefined })).toEqual({ metadata, value: undefined })
  })

  it("decodes its own metadata right after a job with similar metadata", () => {
    for (const name of ["ab", "ab", "ac", "acd", "ac"])
      expect(roundTrip({ metadata: { name }, value }).metadata).toEqual({ name })
  })

  it("fails to decode from bytes with another codec byte", () => {
    expect(() => decodeJob(value)).toThrow("codec byte 3 where 8 was expected")
  })
})
