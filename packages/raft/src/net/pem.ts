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

/**
 * Returns when a certificate stops being accepted, in milliseconds since 1970. That is when it expires, or an issuer
 * above it does. `chain` begins with the certificate. Other authorities don't count, such as the old one in a rotation.
 */
export const expiryOf = (chain: string, authority: string): number => {
  const [own, ...intermediates] = parse(chain)
  const chainExpiry = (certificate: X509Certificate, others: ReadonlyArray<X509Certificate>): number => {
    const issuers = others.filter((other) => certificate.checkIssued(other) && certificate.verify(other.publicKey))
    const above = others.filter((other) => !issuers.includes(other))
    // A CA that was renewed with the same key is listed twice, and the later expiry counts.
    const issuerExpiry =
      issuers.length === 0 ? Infinity : Math.max(...issuers.map((issuer) => chainExpiry(issuer, above)))
    return Math.min(Date.parse(certificate.validTo), issuerExpiry)
  }
  return own === undefined ? Infinity : chainExpiry(own, [...intermediates, ...parse(authority)])
}
