/** Reads an email address as a person has typed it. */
import * as Arr from "effect/Array"

/**
 * Returns the spellings under which the address may be stored, in lowercase, or none if it is no address. An accented
 * letter has two encodings in Unicode, and `<input type="email">` converts a domain to Punycode.
 */
export const spellingsOf = (typed: string): ReadonlyArray<string> => {
  const email = typed.trim().toLowerCase().normalize()
  const [, name, domain] = /^([^@\s\p{Cc}]+)@([^@\s\p{Cc}]+)$/u.exec(email) ?? []
  if (domain === undefined || email.length > 254) return []
  const { domainToASCII, domainToUnicode } = process.getBuiltinModule("node:url")
  const converted = [domainToUnicode(domain), domainToASCII(domain)].map((other) => `${name}@${other || domain}`)
  return Arr.dedupe([email, ...converted, email.normalize("NFD")])
}
