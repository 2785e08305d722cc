/** Checks the links of the built site. VitePress would check only their pages, and not their sections. Pure. */
import type { Source } from "../files.ts"

const site = "https://site.invalid"

const targetsOf = ({ path, text }: Source): ReadonlyArray<string> =>
  Array.from(
    text.matchAll(path.endsWith(".txt") ? /\]\(([^)]+)\)/g : /<(?:a|img) [^>]*?(?:href|src)="([^"]*)"/g),
    ([, to]) => to!
  )

/** Returns a line for each link to a file or an anchor that the site lacks. Links to other sites are not checked. */
export const brokenLinks = (files: ReadonlyArray<Source>): ReadonlyArray<string> => {
  const anchors = new Map(
    files.map(({ path, text }) => [
      `/${path}`,
      new Set(Array.from(text.matchAll(/ id="([^"]*)"/g), ([, id]) => `#${id}`))
    ])
  )
  const exists = ({ hash, pathname }: URL): boolean => {
    const found = anchors.get(decodeURIComponent(pathname).replace(/\/$/, "/index.html"))
    return found !== undefined && (hash === "" || pathname.endsWith(".md") || found.has(decodeURIComponent(hash)))
  }
  return files.flatMap((file) =>
    [...new Set(targetsOf(file))].flatMap((target) => {
      const url = new URL(target, `${site}/${file.path}`)
      return url.origin !== site || exists(url) ? [] : [`${file.path} has a broken link: ${target}`]
    })
  )
}
