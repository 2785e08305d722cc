<!-- Draws a block of `mermaid`, as GitHub does. Mermaid is large, so only a page with a diagram loads it. -->
<script>
let loading
let drawn = 0

const loadMermaid = (src) =>
  (loading ??= new Promise((onload, onerror) =>
    document.head.append(Object.assign(document.createElement("script"), { src, onload, onerror }))
  ).then(() => window.mermaid))
</script>

<script setup>
import { useData, withBase } from "vitepress"
import { onMounted, ref, watch } from "vue"

const { source } = defineProps(["source"])
const { isDark } = useData()
const text = decodeURIComponent(source)
const svg = ref()

const draw = async () => {
  const mermaid = await loadMermaid(withBase("/mermaid.js"))
  mermaid.initialize({ startOnLoad: false, theme: isDark.value ? "dark" : "neutral" })
  svg.value = (await mermaid.render(`diagram-${drawn++}`, text)).svg
}

onMounted(() => watch(isDark, draw, { immediate: true }))
</script>

<template>
  <div v-if="svg" class="diagram" v-html="svg" />
  <pre v-else class="diagram">{{ text }}</pre>
</template>
