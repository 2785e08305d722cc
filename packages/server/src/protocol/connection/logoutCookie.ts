/**
 * Names the cookie by which a page notes a logout that its route has not confirmed yet (`atoms/logout.ts`). It is a
 * cookie so that the server sees it, too: a login with sessions refuses that browser's session, and removes the note at
 * its next login. Pure.
 */

/** `route`: the URL to which the page posts its logout. Each route has its own cookie, as a site may have several logins. */
export const logoutCookieOf = (route: string): string =>
  `weft-logout${new URL(route, "http://localhost").pathname.replaceAll(/[^\w-]/g, "-")}`
