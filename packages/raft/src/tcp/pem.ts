/** Reads the certificates in a PEM string, as far as a change of authorities needs it. */

/** Returns each certificate, without white space. */
export const certificatesIn = (pem: string): ReadonlyArray<string> =>
  Array.from(pem.matchAll(/CERTIFICATE-----([^-]+)-----END/g), ([, base64 = ""]) => base64.replace(/\s/g, ""))

/** Whether an authority of `before` is not in `after`. */
export const dropsAuthority = (before: string, after: string): boolean => {
  const kept = new Set(certificatesIn(after))
  return certificatesIn(before).some((certificate) => !kept.has(certificate))
}
