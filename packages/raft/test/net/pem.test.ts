/** Tests how a Raft node reads and compares PEM certificates. */
import { X509Certificate } from "node:crypto"
import { expect, it } from "vitest"
import { validitiesOf } from "../../src/net/pem.ts"

/** Valid for 200 days. */
const certificate = `-----BEGIN CERTIFICATE-----
MIIBGzCBwgIUfp2C+p9k0UZZ7fj6OD3X/eMYB4EwCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCY2EwHhcNMjcwMTAyMTgyODI0WhcNMjcwNzIxMTgyODI0WjAUMRIwEAYD
VQQDDAlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAASIbdZmEtI9
xyHc8mnS2NKcBEIVk3njlT1jKaKqelaSb9x8J3g6EhWDpmcdRErpxFqKV4UiH6nJ
6t6pWPbhMaPQMAoGCCqGSM49BAMCA0gAMEUCIGvpfiyori0nZkz17OGiQoKIkETs
8zwlC5tssCeGJ/1ZAiEAj84LLHwZObqOaFbiGQw1EOmUjRo3R7ZF75hvoMIRTgo=
-----END CERTIFICATE-----
`

/** Has signed `certificate`. Valid for 100 days. */
const authority = `-----BEGIN CERTIFICATE-----
MIIBcDCCARWgAwIBAgIUfF6QN4190BPv9ccIFSbsO0inc8cwCgYIKoZIzj0EAwIw
DTELMAkGA1UEAwwCY2EwHhcNMjcwMTAyMTgyODI0WhcNMjcwNDEyMTgyODI0WjAN
MQswCQYDVQQDDAJjYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABM2qDFlfwKpI
jnlbXfX0As3/GeKn1b4aAtLmpbnJaNiZDwBqzsSC/Ll4xu9vpmbtmOWguDVTErX+
miTbNB9FEVejUzBRMB0GA1UdDgQWBBQLeSAiQHR0DMZOpw2TyeuznLtO6DAfBgNV
HSMEGDAWgBQLeSAiQHR0DMZOpw2TyeuznLtO6DAPBgNVHRMBAf8EBTADAQH/MAoG
CCqGSM49BAMCA0kAMEYCIQD21DZ7JXC8qy3zMmy7AV8ereWwYgOU/oc2y3ud+6U3
OQIhAJU5Ny16+/zTrXVgVu1aVIhU2mjk6CB4YsvyQPoJ5bX2
-----END CERTIFICATE-----
`

/** The same name and key, for 300 days. */
const renewed = `-----BEGIN CERTIFICATE-----
MIIBbzCCARWgAwIBAgIUUouTY8lBFejhOXQRRNb/d+R7zWAwCgYIKoZIzj0EAwIw
DTELMAkGA1UEAwwCY2EwHhcNMjcwMTAyMTgyODI0WhcNMjcxMDI5MTgyODI0WjAN
MQswCQYDVQQDDAJjYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABM2qDFlfwKpI
jnlbXfX0As3/GeKn1b4aAtLmpbnJaNiZDwBqzsSC/Ll4xu9vpmbtmOWguDVTErX+
miTbNB9FEVejUzBRMB0GA1UdDgQWBBQLeSAiQHR0DMZOpw2TyeuznLtO6DAfBgNV
HSMEGDAWgBQLeSAiQHR0DMZOpw2TyeuznLtO6DAPBgNVHRMBAf8EBTADAQH/MAoG
CCqGSM49BAMCA0gAMEUCICLHgNhV7YFZB27VJZeb4S9CxdSmmZ42kFPjOkXQjYCW
AiEA2ZO0kRtsuoXGfGS+DZ23rSpQOTWBVPyeHz2JBZR5pSk=
-----END CERTIFICATE-----
`

/** The same name with another key, for one day. */
const other = `-----BEGIN CERTIFICATE-----
MIIBbzCCARWgAwIBAgIUFhDQD74X/J8MAA5wAA6/+LbeTzMwCgYIKoZIzj0EAwIw
DTELMAkGA1UEAwwCY2EwHhcNMjcwMTAyMTgyODI0WhcNMjcwMTAzMTgyODI0WjAN
MQswCQYDVQQDDAJjYTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABNLl8W9u1wHn
ZuvXJKi1LKd3FG/sRNLe5qdRqIAUF8NaFhktmcYWmqWsAXDLUQzhJBk2BiVA5xux
fQQY6DeWNtajUzBRMB0GA1UdDgQWBBToyQugj1IHMIkCTdIbxw9mQLAlTjAfBgNV
HSMEGDAWgBToyQugj1IHMIkCTdIbxw9mQLAlTjAPBgNVHRMBAf8EBTADAQH/MAoG
CCqGSM49BAMCA0gAMEUCIE5PchdHITtPzsm6ZQHmHspUnGqG2Ihk2FRCH3Q7NZqh
AiEAw4qvQ6Ih8bVTNukGSxS1XR6o0Qt2HuB5iJvz5Ax1kBA=
-----END CERTIFICATE-----
`

const validityOf = (pem: string) => {
  const { validFrom, validTo } = new X509Certificate(pem)
  return { fromMillis: Date.parse(validFrom), untilMillis: Date.parse(validTo) }
}

it("validitiesOf lists a certificate and its signing CA, and ignores other CAs", () => {
  expect(validitiesOf(certificate, authority)).toEqual([certificate, authority].map(validityOf))
  expect(validitiesOf(certificate + authority, other)).toEqual([certificate, authority].map(validityOf))
  expect(validitiesOf(certificate, other)).toEqual([certificate].map(validityOf))
  for (const authorities of [other + authority + renewed, renewed + authority])
    expect(validitiesOf(certificate, authorities)).toEqual([certificate, renewed].map(validityOf))
})
