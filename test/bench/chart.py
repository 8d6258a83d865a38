"""Draws throughput relative to pgbouncer's as an SVG bar chart. The input is Markdown, so the chart agrees with the published tables."""

import re
from html import escape

# A table whose second column is a throughput. Its first heading names the group of bars.
_TABLE = re.compile(r"^\| ([^|]+) \| Throughput.*\n\|-.*\n((?:\|.*\n)+)", re.M)
# A workload, its median, and perhaps the range of its rounds.
_ROW = re.compile(r"^\| ([^|]+) \| ([\d.]+)(?: \(([\d.]+)–([\d.]+)\))?", re.M)

# In pixels.
_WIDTH, _LABELS, _LONGEST_BAR, _LINE = 880, 430, 420, 18


def draw(markdown: str) -> str:
    """Returns an empty string if the text has no table of throughputs."""
    groups = [(title, _ROW.findall(rows)) for title, rows in _TABLE.findall(markdown)]
    if not groups:
        return ""
    largest = max(1.0, *(float(high or median) for _, rows in groups for _, median, _, high in rows))

    def x(ratio: str) -> int:
        return _LABELS + round(float(ratio) / largest * _LONGEST_BAR)

    y = _LINE
    parts = [f'<text x="{x("1")}" y="{y}" text-anchor="middle">Throughput; pgbouncer = 1</text>']
    for title, rows in groups:
        y += _LINE + _LINE // 2
        parts.append(f'<text x="10" y="{y}" font-weight="bold">{escape(title)}</text>')
        for name, median, low, high in rows:
            y += _LINE
            colour = "#e69f00" if float(median) < 1 else "#56b4e9"
            parts.append(f'<text x="10" y="{y}">{escape(name.replace("`", ""))}</text>')
            parts.append(f'<text x="{_LABELS - 6}" y="{y}" text-anchor="end">{median}</text>')
            parts.append(f'<path d="M{_LABELS} {y - 4}H{x(median)}" stroke="{colour}" stroke-width="12"/>')
            if low:
                parts.append(f'<path d="M{x(low)} {y - 4}H{x(high)}" stroke="black"/>')
    parts.append(f'<path d="M{x("1")} {_LINE + 6}V{y + 6}" stroke="black" stroke-dasharray="3"/>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{y + _LINE}" font-family="sans-serif" font-size="12">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
