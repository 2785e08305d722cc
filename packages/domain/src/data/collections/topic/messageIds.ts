/** How logs and commands name messages and subscriptions. Clients of a server use this too. */
import type { Stamp } from "../../../core/keys/Key.ts"

/** Returns the id of a message, such as `12.0`. */
export const idOf = ({ index, version }: Stamp): string => `${version}.${index}`

/** Stands for the id of the next message while a subscription has read all. */
export const noMessage = ""

export const labelOf = (topic: string, subscription: string): string =>
  `Subscription ${JSON.stringify(subscription)} of topic ${JSON.stringify(topic)}`

/** The log annotations of a handler. Only a worker counts the deliveries of a message. */
export const messageAnnotations = (topic: string, subscription: string, position: Stamp, delivery?: number) => ({
  collection: topic,
  subscription,
  work: `message ${idOf(position)}`,
  ...(delivery !== undefined && { delivery })
})
