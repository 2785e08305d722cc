/** How messages name a client that the user has passed instead of a URL. It ends the label of such a store. */
export const givenClient = "the given client"

/** Whether a label is that of a store on such a client. Advice to change Weft's URL is of no use there. */
export const isOnClient = (label: string): boolean => label.endsWith(givenClient)
