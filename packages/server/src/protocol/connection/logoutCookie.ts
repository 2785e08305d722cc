/**
 * Names the cookie by which a page notes a logout that its route has not confirmed yet (`atoms/logout.ts`). It is a
 * cookie so that the server sees it, too: a login with sessions refuses that browser's session, and removes the note at
 * its next login. Pure.
 */

/**
 * `route`: the URL to which the `page` posts its logout. Each route has its own cookie, as a site may have several
 * logins. Browsers share cookies between the ports of a host, so the name has the port, and a host that is not the page's.
 */
export const logoutCookieOf = (route: string, page = ""): string => {
  const base = new URL(page.startsWith("http") ? page : "http://localhost")
  const { host, hostname, pathname, port } = new URL(route, base)
  const server = hostname === base.hostname ? port : host
  return `weft-logout${pathname}${server && `-${server}`}`.replaceAll(/[^\w-]/g, "-")
}
