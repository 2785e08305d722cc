/**
 * Compares lists of certificate authorities in PEM format. A process that gets new certificates uses this to find out
 * whether it has stopped trusting an authority, and so must close its connections.
 */

/** Returns each certificate, without white space. */
export const certificatesIn = (pem: string): ReadonlyArray<string> =>
  Array.from(pem.matchAll(/CERTIFICATE-----([^-]+)-----END/g), ([, base64 = ""]) => base64.replace(/\s/g, ""))

/** Whether an authority of `before` is not in `after`. */
export const dropsAuthority = (before: string, after: string): boolean => {
  const kept = new Set(certificatesIn(after))
  return certificatesIn(before).some((certificate) => !kept.has(certificate))
}
