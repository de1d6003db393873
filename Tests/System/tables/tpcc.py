"""A tiny TPC-C on the guarded projection of tpcc.sql: its requests, and its consistency conditions."""

import itertools
import random
from pathlib import Path

from .bank import Bank

TPCC = Path(__file__).with_suffix(".sql").read_text()
WAREHOUSES, DISTRICTS, CUSTOMERS, ITEMS = range(1, 3), range(1, 3), range(1, 7), range(1, 21)
# The rows that violate the conditions of clause 3.3.2, by their numbers. Condition 3 is in `check`.
VIOLATIONS = {
    1: "select w_id from warehouse w where w_ytd <> (select sum(d_ytd) from district where w_id = w.w_id)",
    2: """select w_id, d_id from district d
        where d_next_o_id - 1 <> (select coalesce(max(o_id), 0) from orders where w_id = d.w_id and d_id = d.d_id)
        or d_next_o_id - 1 <> (select coalesce(max(o_id), 0) from new_order where w_id = d.w_id and d_id = d.d_id)""",
    4: """select w_id, d_id from orders o group by w_id, d_id
        having sum(o_ol_cnt) <> (select count(*) from order_line where w_id = o.w_id and d_id = o.d_id)""",
    5: """select o_id from orders o where (o_carrier_id is null)
        <> exists (select 1 from new_order where w_id = o.w_id and d_id = o.d_id and o_id = o.o_id)""",
    6: """select o_id from orders o
        where o_ol_cnt <> (select count(*) from order_line where w_id = o.w_id and d_id = o.d_id and o_id = o.o_id)""",
    8: "select w_id from warehouse w where w_ytd <> (select coalesce(sum(h_amount), 0) from history where w_id = w.w_id)",
    9: """select w_id, d_id from district d
        where d_ytd <> (select coalesce(sum(h_amount), 0) from history where w_id = d.w_id and d_id = d.d_id)""",
    10: """select c_id from customer c where -c_balance
        <> (select coalesce(sum(h_amount), 0) from history where c_w_id = c.w_id and c_d_id = c.d_id and c_id = c.c_id)""",
    12: "select c_id from customer where c_balance + c_ytd_payment <> 0",
}


def event(key, type, **fields):
    return {"key": key, "value": {"type": type, **fields}}


def key_of(customer):
    return "/".join(map(str, customer))


def last_name(c):
    return ["BAR", "OUGHT"][c % 2]


class TPCCClient(Bank):
    """Loads the tables, sends random requests, and remembers what has been acknowledged. A customer is (w, d, c)."""

    def __init__(self, node, seed=1):
        super().__init__(node, "tpcc", TPCC)
        self.dice = random.Random(seed)
        self.customers = list(itertools.product(WAREHOUSES, DISTRICTS, CUSTOMERS))
        self.orders, self.payments = [], []
        self.append(
            *(event(f"w{w}", "Warehouse", w=w, name=f"W{w}", tax=0.1) for w in WAREHOUSES),
            *(event(f"d{w}/{d}", "District", w=w, d=d, name=f"D{d}", tax=0.05) for w in WAREHOUSES for d in DISTRICTS),
            *(event(f"i{i}", "Item", i=i, name=f"I{i}", price=self.dice.randint(100, 9999) / 100) for i in ITEMS),
            *(
                event(key_of((w, d, c)), "Customer", w=w, d=d, c=c, first=f"F{c}", last=last_name(c), credit=credit, discount=0.2)
                for (w, d, c), credit in zip(self.customers, itertools.cycle(["GC", "GC", "BC"]))
            ),
        )

    def new_order(self):
        """Returns an event, and the requirement that has to refuse it, if any."""
        w, d, c = customer = self.dice.choice(self.customers)
        refusal = self.dice.choice([None] * 8 + ["item_exists", "five_to_fifteen_lines"])
        count = self.dice.choice([4, 16]) if refusal == "five_to_fifteen_lines" else self.dice.randint(5, 15)
        lines = [
            {"i": i, "supply": self.dice.choice([w] * 9 + [*WAREHOUSES]), "quantity": self.dice.randint(1, 10)}
            for i in self.dice.sample(ITEMS, count)
        ]
        if refusal == "item_exists":
            lines[-1]["i"] = 0
        return event(key_of(customer), "NewOrder", w=w, d=d, c=c, lines=lines), refusal

    def payment(self):
        """Like `new_order`. Most payments name the customer in the middle of those with one last name."""
        cw, cd, c = self.dice.choice(self.customers)
        choice = {"c": c}
        if self.dice.random() < 0.6:
            namesakes = [other for w, d, other in self.customers if (w, d, last_name(other)) == (cw, cd, last_name(c))]
            choice, c = {"last": last_name(c)}, namesakes[(len(namesakes) - 1) // 2]
        place = {"w": self.dice.choice(WAREHOUSES), "d": self.dice.choice(DISTRICTS)}
        amount = self.dice.randint(100, 500_000) / 100
        return event(key_of((cw, cd, c)), "Payment", cw=cw, cd=cd, amount=amount, **place, **choice), None

    def transact(self, post=None):
        """Sends one random request, with `post` if that is given, which takes the event and returns the status and the body."""
        request, refusal = self.dice.choice([self.new_order, self.payment])()
        status, body = (post or self.post)(request)
        assert (status, body.get("constraint")) == (422 if refusal else 200, refusal), body
        if refusal:
            return
        value, decided = request["value"], body["decided"][0]
        if value["type"] == "NewOrder":
            assert abs(decided["total"] - sum(decided["amount"]) * 0.8 * 1.15) < 0.006
            self.orders.append(((value["w"], value["d"], value["c"]), decided["o_id"], round(sum(decided["amount"]), 2)))
        else:
            self.payments.append(((value["cw"], value["cd"], decided["c_id"]), value["amount"]))

    def forget(self, customer):
        """Call it when the key `key_of(customer)` is erased."""
        self.customers.remove(customer)

    def sql(self, text, **options):
        return [tuple(row.values()) for row in self.get("sql", {"_limit": 10_000}, body={"sql": text}, **options)["rows"]]

    def check(self, **options):
        """Checks the conditions, and that the tables have the acknowledged orders and payments of the remaining customers."""
        for number, query in VIOLATIONS.items():
            assert self.sql(query, **options) == [], f"condition {number}"
        orders = self.sql(
            """select w_id, d_id, c_id, o_id, sum(amount) from orders join order_line using (w_id, d_id, o_id)
            group by w_id, d_id, c_id, o_id""",
            **options,
        )
        assert sorted(orders) == sorted((*who, *rest) for who, *rest in self.orders if who in self.customers)
        payments = self.sql("select c_w_id, c_d_id, c_id, h_amount from history", **options)
        assert sorted(payments) == sorted((*who, amount) for who, amount in self.payments if who in self.customers)
        # Condition 3: the numbers of a district have no gaps, except for the orders of erased customers.
        for district in itertools.product(WAREHOUSES, DISTRICTS):
            numbers = {number for who, number, _ in self.orders if who[:2] == district}
            assert numbers == set(range(1, len(numbers) + 1)), "condition 3"
