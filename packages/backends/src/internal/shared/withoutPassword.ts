/** Returns the URL of a store without its user and password, for messages. */
export const withoutPassword = (url: string): string =>
  url.replace(/([?&](?:\w*password|(?:\w+\.)?key)=)[^&]*/gi, "$1***").replace(/\/\/.*@/, "//")
