"""Subjects from Bangumi's tables in MySQL, as a small server with aiohttp: the same queries and the same JSON as `GET
/v0/subjects/ID`.

Usage: catalogue_peer.py PORT SOCKET. Several processes share the port.
"""

import asyncio
import html
import json
import re
import sys
import threading

import pymysql
from aiohttp import web

SUBJECT = f"""SELECT subject_id, subject_type_id, subject_name, subject_name_cn, subject_image, subject_platform, field_infobox,
    field_summary, field_volumes, field_eps, subject_wish, subject_collect, subject_doing, subject_on_hold, subject_dropped,
    subject_series, subject_nsfw, subject_ban, field_tags, {", ".join(f"field_rate_{number}" for number in range(1, 11))},
    field_rank, CAST(field_date AS CHAR) AS date, field_redirect
    FROM chii_subjects LEFT JOIN chii_subject_fields ON field_sid = subject_id WHERE subject_id = %s AND subject_nsfw = 0"""
EPISODES = "SELECT COUNT(*) AS total FROM chii_episodes WHERE ep_subject_id = %s AND ep_ban = 0"
META_TAGS = """SELECT tag_name FROM chii_tag_neue_list JOIN chii_tag_neue_index ON tag_id = tlt_tid
    WHERE tlt_uid = 0 AND tlt_cat = 0 AND tlt_mid = %s AND tag_cat = tlt_cat AND tag_type = tlt_type AND tlt_type = %s
    ORDER BY tlt_tid"""
IMAGES = {"small": "/r/200", "grid": "/r/100", "large": "", "medium": "/r/800", "common": "/r/400"}
TAG = re.compile(r's:8:"tag_name";s:\d+:"(.*?)";s:6:"result";s:\d+:"(\d+)";')
connections = threading.local()


def infobox(text):
    """The fields of an infobox that have values."""
    fields, items = [], None
    for line in html.unescape(text).splitlines()[1:-1]:
        line = line.strip()
        if line.startswith("|"):
            key, value = (part.strip() for part in line[1:].split("=", 1))
            if value == "{":
                items = []
                fields.append({"key": key, "value": items})
            elif value:
                fields.append({"key": key, "value": value})
        elif line.startswith("["):
            key, bar, value = line[1:-1].partition("|")
            items.append({"k": key.strip(), "v": value.strip()} if bar else {"v": key.strip()})
    return [field for field in fields if field["value"]]


def subject(number):
    if not hasattr(connections, "cursor"):
        connections.cursor = pymysql.connect(
            unix_socket=sys.argv[2], user="root", database="bangumi", charset="utf8mb4", autocommit=True
        ).cursor(pymysql.cursors.DictCursor)
    cursor = connections.cursor
    if not cursor.execute(SUBJECT, (number,)):
        return None
    row = cursor.fetchone()
    cursor.execute(EPISODES, (number,))
    episodes = cursor.fetchone()["total"]
    cursor.execute(META_TAGS, (number, row["subject_type_id"]))
    rates = [row[f"field_rate_{rate}"] for rate in range(1, 11)]
    total = sum(rates)
    return {
        "date": None if row["date"].startswith("0000") else row["date"],
        "platform": str(row["subject_platform"]),
        "images": {size: f"https://lain.bgm.tv{folder}/pic/cover/l/{row['subject_image']}" for size, folder in IMAGES.items()},
        "summary": row["field_summary"],
        "name": html.unescape(row["subject_name"]),
        "name_cn": html.unescape(row["subject_name_cn"]),
        "tags": [{"name": name, "count": int(count), "total_count": 0} for name, count in TAG.findall(row["field_tags"])],
        "infobox": infobox(row["field_infobox"]),
        "rating": {
            "rank": row["field_rank"] if total else 0,
            "total": total,
            "count": {str(rate + 1): count for rate, count in enumerate(rates)},
            "score": int(sum((rate + 1) * count for rate, count in enumerate(rates)) * 10 / total + 0.5) / 10 if total else 0,
        },
        "total_episodes": episodes,
        "collection": {name: row[f"subject_{name}"] for name in ("on_hold", "dropped", "wish", "collect", "doing")},
        "id": row["subject_id"],
        "eps": row["field_eps"],
        "meta_tags": [tag["tag_name"] for tag in cursor.fetchall()],
        "volumes": row["field_volumes"],
        "series": bool(row["subject_series"]),
        "locked": row["subject_ban"] == 2,
        "nsfw": bool(row["subject_nsfw"]),
        "type": row["subject_type_id"],
    }


async def get_subject(request):
    found = await asyncio.to_thread(subject, int(request.match_info["number"]))
    if found is None:
        raise web.HTTPNotFound()
    return web.json_response(found, dumps=lambda value: json.dumps(value, ensure_ascii=False, separators=(",", ":")))


if __name__ == "__main__":
    application = web.Application()
    application.add_routes([web.get(r"/v0/subjects/{number:\d+}", get_subject)])
    web.run_app(application, host="127.0.0.1", port=int(sys.argv[1]), reuse_port=True, access_log=None, print=None)
