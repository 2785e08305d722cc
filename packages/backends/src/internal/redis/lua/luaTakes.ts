/**
 * The part of the commit script for Redis that takes the first cells of a prefix.
 *
 * Many requests of a batch may take from one prefix. If each began at its start, it would scan all keys that the others
 * have taken. So each prefix has a cursor, which visits each key once. A cursor merges two sorted sources: the stored
 * keys in the sorted set ORDER, and a heap of those that this batch has written.
 */
import { maxTakenBytes, maxTakenKeys } from "@weft/domain/core/commits/Limits"
import { changeElements, maxUnpacked, refusalCodes, replyKinds, versionBytes } from "./scriptLayout.ts"

/**
 * The maximum number of cells that a take loads at a time. It is small, because a few large cells may already reach
 * `maxTakenBytes`.
 */
const cellsPerLoad = 16

/** Sets `take`. */
export const takesLua = String.raw`
-- Advances the cursor of the prefix s to its next present key, and returns that key, or nil at the end e of the prefix.
-- wanted is how many more keys the caller needs. The cursor loads at least so many from ORDER at once, up to
-- maxUnpacked.
local function nextKey(cursor, s, e, wanted)
  local heap, from = cursor.heap, #s + 1
  while true do
    local stored = cursor.page[cursor.at]
    if not stored and cursor.start then
      local size = min(max(wanted, 2 * #cursor.page), ${maxUnpacked})
      local page = call('ZRANGEBYLEX', ORDER, cursor.start, '(' .. e, 'LIMIT', '0', format('%d', size))
      cursor.page, cursor.at, cursor.start, stored = page, 1, #page == size and '(' .. page[size], page[1]
    end
    local k = heap[1]
    if k and not (stored and isBelow(stored, k, from)) then
      -- The smallest key of the heap comes next. Remove it, and let the last element sink from the top to its place.
      local last, i = table.remove(heap), 1
      while 2 * i <= #heap do
        local child = 2 * i < #heap and isBelow(heap[2 * i + 1], heap[2 * i], from) and 2 * i + 1 or 2 * i
        if not isBelow(heap[child], last, from) then break end
        heap[i], i = heap[child], child
      end
      if #heap > 0 then heap[i] = last end
    elseif stored then k, cursor.at = stored, cursor.at + 1
    else return nil end
    -- Skip a key that the batch has deleted. If cells has nil, the key is not loaded yet. It then comes from ORDER, and
    -- so is present.
    if cells[k] ~= false then return k end
  end
end

-- Applies the take at BATCH[j], whose elements are { kind, start, end, limit, suffix, to or false }. The table takes
-- has what the same request has taken so far. Returns the refusal if the take is refused, and otherwise nothing.
function take(j, takes, stamp)
  local s, e, limit, suffix, to = unpack(BATCH, j + 1, j + 5)
  local cursor = cursors[s] or { start = '[' .. s, page = {}, at = 1, heap = {}, seen = 0 }
  cursors[s] = cursor
  -- Add to the heap the keys of this prefix that the batch has written since the cursor last looked.
  if #written > cursor.seen then
    local heap, position, previous = cursor.heap, writtenWith(s)
    while position > cursor.seen do
      local k, i = written[position], #heap + 1
      if cells[k] then
        while i > 1 and isBelow(k, heap[floor(i / 2)], #s + 1) do heap[i], i = heap[floor(i / 2)], floor(i / 2) end
        heap[i] = k
      end
      position = previous[position]
    end
    cursor.seen = #written
  end
  local moved, left, count, step = {}, max(1, min(limit, ${maxTakenKeys} - takes.keys)), 1, to and 2 or 1
  takes.moved[#takes.moved + 1] = moved
  while left > 0 do
    -- Collect the next count keys. If the take has a target, each is followed by the key to which it moves. The cursor
    -- may return a key twice in a row if the batch has written it, and the repetition is skipped.
    local keys, last = {}, nil
    while #keys < step * count do
      local k = nextKey(cursor, s, e, left - #keys / step)
      if not k then break end
      if k ~= last then
        keys[#keys + 1], last = k, k
        if to then keys[#keys + 1] = to .. sub(k, #s + 1) .. suffix end
      end
    end
    if #keys == 0 then return end
    load(keys)
    local bytes
    for t = 1, #keys, step do
      local k, key = keys[t], keys[t + step - 1]
      local cell, lengthBefore = cells[k], length
      bytes = #key + #cell - ${versionBytes}
      if #moved > 0 and takes.bytes + bytes > ${maxTakenBytes} then
        -- The take ends here, but the cursor has already passed keys that are not taken. So the next take needs a new
        -- one.
        cursors[s] = nil
        return
      end
      if #key > KEY_BYTES then return { ${replyKinds.refused}, ${refusalCodes.keyBytes}, k, #key } end
      put(k, false)
      if to then put(key, stamp .. sub(cell, ${versionBytes + 1})) end
      -- If the two calls of put have added two changes to the record, the first has the value as its old cell. The
      -- second then gets true instead of its new cell, so that the log has the value only once.
      if length == lengthBefore + ${2 * changeElements} then record[length] = true end
      local n = #moved
      moved[n + 1], moved[n + 2] = key, cell
      takes.keys, takes.bytes, left = takes.keys + 1, takes.bytes + bytes, left - 1
    end
    count = max(1, min(left, ${cellsPerLoad}, floor((${maxTakenBytes} - takes.bytes) / bytes)))
  end
end
`
