"""The shop of shop.py, written with Django: ATOMIC_REQUESTS, and sessions in the database.

    shop_django.py create CUSTOMERS PRODUCTS   creates and fills the tables
    shop_django.py serve PORT                  answers HTTP requests

PGHOST, PGPORT, PGUSER and PGDATABASE name the database. shop_sequelize.js has the same pages.
"""

import os
import sys
import threading
from collections.abc import Callable, Iterable
from datetime import timedelta
from wsgiref.simple_server import WSGIServer, make_server

import django
from django.conf import settings
from django.contrib.sessions.backends.db import SessionStore
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection, models
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.utils import timezone

_THREADS = 16
_GROUPS = 20  # categories, and brands
_DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "ATOMIC_REQUESTS": True, "CONN_MAX_AGE": None}

settings.configure(
    SECRET_KEY="benchmark",
    ROOT_URLCONF=__name__,
    DATABASES={"default": _DATABASE},
    INSTALLED_APPS=["django.contrib.sessions"],
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    DEBUG_PROPAGATE_EXCEPTIONS=True,
)
django.setup()


class ShopModel(models.Model):
    class Meta:
        abstract = True
        app_label = "shop"


class Customer(ShopModel):
    name = models.CharField(max_length=100)
    last_login = models.DateTimeField(null=True)


class Address(ShopModel):
    customer = models.ForeignKey(Customer, models.CASCADE)
    street = models.CharField(max_length=100)


class Category(ShopModel):
    name = models.CharField(max_length=100)


class Brand(ShopModel):
    name = models.CharField(max_length=100)


class Product(ShopModel):
    category = models.ForeignKey(Category, models.PROTECT)
    brand = models.ForeignKey(Brand, models.PROTECT)
    name = models.CharField(max_length=100)
    price = models.IntegerField()
    sold = models.IntegerField(default=0)


class Review(ShopModel):
    customer = models.ForeignKey(Customer, models.CASCADE)
    product = models.ForeignKey(Product, models.CASCADE)
    stars = models.IntegerField()


class CartItem(ShopModel):
    customer = models.ForeignKey(Customer, models.CASCADE)
    product = models.ForeignKey(Product, models.CASCADE)


class Order(ShopModel):
    customer = models.ForeignKey(Customer, models.PROTECT)
    address = models.ForeignKey(Address, models.PROTECT)


class OrderItem(ShopModel):
    order = models.ForeignKey(Order, models.CASCADE)
    product = models.ForeignKey(Product, models.PROTECT)
    price = models.IntegerField()


urlpatterns = []


def page(body: Callable[[HttpRequest, Customer, int], None]) -> None:
    """Registers a view that first loads the session and its customer."""

    def view(request: HttpRequest, number: int) -> JsonResponse:
        customer = Customer.objects.get(pk=request.session["customer"])
        request.saw, request.wrote = {f"session {customer.pk}": request.session["views"]}, {}
        body(request, customer, number)
        return JsonResponse({"saw": request.saw, "wrote": request.wrote})

    urlpatterns.append(path(f"{body.__name__}/<int:number>", view))


def newest(rows: Iterable[ShopModel]) -> int:
    return max((row.pk for row in rows), default=0)


@page
def listing(request: HttpRequest, customer: Customer, number: int) -> None:
    categories = list(Category.objects.order_by("name"))
    products = Product.objects.filter(category=categories[number % _GROUPS])
    products.count()
    list(products.select_related("brand").order_by("price")[:10])


@page
def product(request: HttpRequest, customer: Customer, number: int) -> None:
    request.saw[f"sold {number}"] = Product.objects.select_related("brand", "category").get(pk=number).sold
    reviews = Review.objects.filter(product=number)
    request.saw[f"reviews {number}"] = newest(reviews.order_by("-pk")[:5])
    reviews.aggregate(models.Avg("stars"))
    request.session.update({"last_viewed": number, "views": request.session["views"] + 1})
    request.wrote[f"session {customer.pk}"] = request.session["views"]


@page
def cart(request: HttpRequest, customer: Customer, number: int) -> None:
    request.saw[f"cart {customer.pk}"] = newest(CartItem.objects.filter(customer=customer).select_related("product"))


@page
def account(request: HttpRequest, customer: Customer, number: int) -> None:
    list(Address.objects.filter(customer=customer))
    orders = list(Order.objects.filter(customer=customer).order_by("-pk")[:5])
    list(OrderItem.objects.filter(order__in=orders))
    request.saw[f"orders {customer.pk}"] = newest(orders)


@page
def login(request: HttpRequest, customer: Customer, number: int) -> None:
    customer.last_login = timezone.now()
    customer.save(update_fields=["last_login"])


@page
def add(request: HttpRequest, customer: Customer, number: int) -> None:
    request.wrote[f"cart {customer.pk}"] = CartItem.objects.create(customer=customer, product=Product.objects.get(pk=number)).pk


@page
def review(request: HttpRequest, customer: Customer, number: int) -> None:
    request.wrote[f"reviews {number}"] = Review.objects.create(customer=customer, product=Product.objects.get(pk=number), stars=4).pk


@page
def checkout(request: HttpRequest, customer: Customer, number: int) -> None:
    items = CartItem.objects.filter(customer=customer)
    wanted = [number, *(item.product_id for item in items)]
    order = Order.objects.create(customer=customer, address=Address.objects.filter(customer=customer).first())
    for bought in Product.objects.filter(pk__in=wanted).order_by("pk").select_for_update():
        OrderItem.objects.create(order=order, product=bought, price=bought.price)
        bought.sold += 1
        bought.save()
        request.wrote[f"sold {bought.pk}"] = bought.sold
    items.delete()
    request.wrote |= {f"orders {customer.pk}": order.pk, f"cart {customer.pk}": 0}


def create(customers: int, products: int) -> None:
    def fill(model: type[models.Model], count: int, row: Callable[[int], dict]) -> None:
        model.objects.bulk_create(model(**row(n)) for n in range(1, count + 1))

    def session(n: int) -> dict:
        data = SessionStore().encode({"customer": n, "views": 0})
        return dict(session_key=f"visitor{n}", session_data=data, expire_date=timezone.now() + timedelta(days=14))

    call_command("migrate", verbosity=0)
    with connection.schema_editor() as editor:
        for model in ShopModel.__subclasses__():
            editor.create_model(model)
    fill(Customer, customers, lambda n: dict(name=f"Customer {n}"))
    fill(SessionStore.get_model_class(), customers, session)
    fill(Address, customers, lambda n: dict(customer_id=n, street=f"{n} High Street"))
    fill(Category, _GROUPS, lambda n: dict(name=f"Category {n}"))
    fill(Brand, _GROUPS, lambda n: dict(name=f"Brand {n}"))
    fill(Product, products, lambda n: dict(category_id=n % _GROUPS + 1, brand_id=n // 7 % _GROUPS + 1, name=f"Product {n}", price=n))
    fill(Review, 3 * products, lambda n: dict(customer_id=n % customers + 1, product_id=n % products + 1, stars=n % 5 + 1))
    fill(Order, customers, lambda n: dict(customer_id=n, address_id=n))
    fill(OrderItem, 3 * customers, lambda n: dict(order_id=n % customers + 1, product_id=n % products + 1, price=n))
    print(f"Django {django.__version__}")


def serve(port: int) -> None:
    """Each thread keeps its database connection, like a thread of an application server."""
    WSGIServer.request_queue_size = 128
    server = make_server("127.0.0.1", port, get_wsgi_application())

    def work() -> None:
        while True:
            server.process_request(*server.get_request())

    for _ in range(_THREADS - 1):
        threading.Thread(target=work).start()
    work()


if __name__ == "__main__":
    commands: dict[str, Callable] = {"create": create, "serve": serve}
    commands[sys.argv[1]](*map(int, sys.argv[2:]))
