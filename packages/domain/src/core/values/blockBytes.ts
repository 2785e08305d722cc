/** The size of an item of a `DBytes`, in bytes. */
export const blockBytes = 16 * 1024
