/**
 * Reads lists of certificates in PEM format. A process that gets new certificates uses this to find out whether it has
 * stopped trusting a certificate authority (CA), and so must close its connections. It also finds out when the
 * certificates expire.
 */
import { X509Certificate } from "node:crypto"

/** Returns each certificate, without white space. */
export const certificatesIn = (pem: string): ReadonlyArray<string> =>
  Array.from(pem.matchAll(/CERTIFICATE-----([^-]+)-----END/g), ([, base64 = ""]) => base64.replace(/\s/g, ""))

/** Whether a CA certificate in `before` is missing from `after`. */
export const dropsAuthority = (before: string, after: string): boolean => {
  const kept = new Set(certificatesIn(after))
  return certificatesIn(before).some((certificate) => !kept.has(certificate))
}

/** Skips entries that are not valid certificates, as TLS does in a list of authorities. */
const parse = (pem: string): ReadonlyArray<X509Certificate> =>
  certificatesIn(pem).flatMap((base64) => {
    try {
      return [new X509Certificate(Buffer.from(base64, "base64"))]
    } catch {
      return []
    }
  })

/** When a certificate is valid, in milliseconds since 1970. */
export interface Validity {
  readonly fromMillis: number
  readonly untilMillis: number
}

/** Returns when the first of some certificates expires. */
export const endOf = (chain: ReadonlyArray<Validity>): number =>
  Math.min(...chain.map(({ untilMillis }) => untilMillis))

/**
 * Returns the validity of a certificate, and of each issuer above it. The certificate is accepted until the first of
 * them expires. `chain` begins with the certificate. Other authorities don't count, such as the old one in a rotation.
 */
export const validitiesOf = (chain: string, authority: string): ReadonlyArray<Validity> => {
  const [own, ...intermediates] = parse(chain)
  const upFrom = (certificate: X509Certificate, others: ReadonlyArray<X509Certificate>): ReadonlyArray<Validity> => {
    const issuers = others.filter((other) => certificate.checkIssued(other) && certificate.verify(other.publicKey))
    const above = others.filter((other) => !issuers.includes(other))
    // A CA that was renewed with the same key is listed twice, and the later expiry counts.
    const [longest = []] = issuers.map((issuer) => upFrom(issuer, above)).toSorted((a, b) => endOf(b) - endOf(a))
    return [{ fromMillis: Date.parse(certificate.validFrom), untilMillis: Date.parse(certificate.validTo) }, ...longest]
  }
  return own === undefined ? [] : upFrom(own, [...intermediates, ...parse(authority)])
}
