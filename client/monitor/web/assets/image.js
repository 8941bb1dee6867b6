// Image previews. An image is decoded to pixels and drawn on a canvas, so a stored value never gets a URL
// and never becomes a document. SVG can contain script: it is not decoded, and shows as text.

import { el } from './dom.js'
import { toHex } from './words.js'

const MAX_SIDE = 1280 // pixels of the canvas

const signatures = {
  PNG: /^89504e470d0a1a0a/,
  JPEG: /^ffd8ff/,
  GIF: /^474946383[79]61/,
  WebP: /^52494646.{8}57454250/,
  AVIF: /^.{8}6674797061766966/,
}

// imageFormat returns the name of the format that bytes begin with, if any.
export const imageFormat = bytes => Object.keys(signatures).find(name => signatures[name].test(toHex(bytes.subarray(0, 12))))

// drawImage returns a canvas and the image's size. It rejects if bytes cannot be decoded.
export async function drawImage(bytes, label) {
  const bitmap = await createImageBitmap(new Blob([bytes]))
  const { width, height } = bitmap
  const scale = Math.min(1, MAX_SIDE / Math.max(width, height))
  const canvas = el('canvas', { width: Math.ceil(width * scale), height: Math.ceil(height * scale), role: 'img', 'aria-label': label })
  canvas.getContext('2d').drawImage(bitmap, 0, 0, canvas.width, canvas.height)
  bitmap.close()
  return { canvas, width, height }
}
