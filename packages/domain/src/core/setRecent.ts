/** Sets a key of a map with at most `max` keys. If it is full, this evicts the key that was set least recently. */
export const setRecent = <K, V>(map: Map<K, V>, key: K, value: V, max: number): void => {
  map.delete(key)
  map.set(key, value)
  if (map.size > max) map.delete(map.keys().next().value!)
}
