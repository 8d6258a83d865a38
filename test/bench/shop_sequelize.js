// The shop of shop.py, written with Sequelize's defaults: a pool of five connections, timestamps, and ON UPDATE CASCADE.
// It has the same commands and pages as shop_django.py.
'use strict';
const http = require('http');
const { Sequelize, DataTypes } = require('sequelize');

const GROUPS = 20; // categories, and brands
const { PGHOST, PGPORT, PGUSER, PGDATABASE } = process.env;
const sequelize = new Sequelize(`postgres://${PGUSER}@${PGHOST}:${PGPORT}/${PGDATABASE}`, { logging: false });

const { STRING, INTEGER, DATE } = DataTypes;
const Session = sequelize.define('Session', { sid: { type: STRING, primaryKey: true }, lastViewed: INTEGER, views: INTEGER });
const Customer = sequelize.define('Customer', { name: STRING, lastLogin: DATE });
const Address = sequelize.define('Address', { street: STRING });
const Category = sequelize.define('Category', { name: STRING });
const Brand = sequelize.define('Brand', { name: STRING });
const Product = sequelize.define('Product', { name: STRING, price: INTEGER, sold: { type: INTEGER, defaultValue: 0 } });
const Review = sequelize.define('Review', { stars: INTEGER });
const CartItem = sequelize.define('CartItem', {});
const Order = sequelize.define('Order', {});
const OrderItem = sequelize.define('OrderItem', { price: INTEGER });

for (const [child, ...parents] of [
  [Session, Customer],
  [Address, Customer],
  [Product, Category, Brand],
  [Review, Customer, Product],
  [CartItem, Customer, Product],
  [Order, Customer, Address],
  [OrderItem, Order, Product],
]) {
  parents.forEach((parent) => child.belongsTo(parent));
}

const newest = (rows) => Math.max(0, ...rows.map((row) => row.id));

const pages = {
  async listing({ number }) {
    const categories = await Category.findAll({ order: ['name'] });
    const where = { CategoryId: categories[number % GROUPS].id };
    await Product.count({ where });
    await Product.findAll({ where, include: Brand, order: ['price'], limit: 10 });
  },

  async product({ session, customer, number, saw, wrote }) {
    saw[`sold ${number}`] = (await Product.findByPk(number, { include: [Brand, Category] })).sold;
    const where = { ProductId: number };
    saw[`reviews ${number}`] = newest(await Review.findAll({ where, order: [['id', 'DESC']], limit: 5 }));
    await Review.aggregate('stars', 'avg', { where });
    await session.update({ lastViewed: number, views: session.views + 1 });
    wrote[`session ${customer.id}`] = session.views;
  },

  async cart({ customer, saw }) {
    saw[`cart ${customer.id}`] = newest(await CartItem.findAll({ where: { CustomerId: customer.id }, include: Product }));
  },

  async account({ customer, saw }) {
    const where = { CustomerId: customer.id };
    await Address.findAll({ where });
    const orders = await Order.findAll({ where, order: [['id', 'DESC']], limit: 5 });
    await OrderItem.findAll({ where: { OrderId: orders.map((order) => order.id) } });
    saw[`orders ${customer.id}`] = newest(orders);
  },

  async login({ customer }) {
    await customer.update({ lastLogin: new Date() });
  },

  async add({ customer, number, wrote }) {
    const product = await Product.findByPk(number);
    wrote[`cart ${customer.id}`] = (await CartItem.create({ CustomerId: customer.id, ProductId: product.id })).id;
  },

  async review({ customer, number, wrote }) {
    const product = await Product.findByPk(number);
    wrote[`reviews ${number}`] = (await Review.create({ CustomerId: customer.id, ProductId: product.id, stars: 4 })).id;
  },

  async checkout({ customer, number, wrote }) {
    await sequelize.transaction(async (transaction) => {
      const where = { CustomerId: customer.id };
      const items = await CartItem.findAll({ where, transaction });
      const wanted = [number, ...items.map((item) => item.ProductId)];
      const address = await Address.findOne({ where, transaction });
      const order = await Order.create({ CustomerId: customer.id, AddressId: address.id }, { transaction });
      for (const bought of await Product.findAll({ where: { id: wanted }, order: ['id'], lock: true, transaction })) {
        await OrderItem.create({ OrderId: order.id, ProductId: bought.id, price: bought.price }, { transaction });
        await bought.update({ sold: bought.sold + 1 }, { transaction });
        wrote[`sold ${bought.id}`] = bought.sold;
      }
      await CartItem.destroy({ where, transaction });
      wrote[`orders ${customer.id}`] = order.id;
      wrote[`cart ${customer.id}`] = 0;
    });
  },
};

// An error ends the program, and with it the measurement.
async function answer(request, response) {
  const [, page, number] = request.url.split('/');
  const session = await Session.findByPk(request.headers.cookie.split('=')[1]);
  const customer = await session.getCustomer();
  const versions = { saw: { [`session ${customer.id}`]: session.views }, wrote: {} };
  await pages[page]({ session, customer, number: Number(number), ...versions });
  response.end(JSON.stringify(versions));
}

async function create(customers, products) {
  const fill = (model, length, row) => model.bulkCreate(Array.from({ length }, (_, index) => row(index + 1)));
  const among = (count, n) => (Math.floor(n) % count) + 1;
  await sequelize.sync();
  await fill(Customer, customers, (n) => ({ name: `Customer ${n}` }));
  await fill(Session, customers, (n) => ({ sid: `visitor${n}`, CustomerId: n, views: 0 }));
  await fill(Address, customers, (n) => ({ CustomerId: n, street: `${n} High Street` }));
  await fill(Category, GROUPS, (n) => ({ name: `Category ${n}` }));
  await fill(Brand, GROUPS, (n) => ({ name: `Brand ${n}` }));
  await fill(Product, products, (n) => ({ CategoryId: among(GROUPS, n), BrandId: among(GROUPS, n / 7), name: `Product ${n}`, price: n }));
  await fill(Review, 3 * products, (n) => ({ CustomerId: among(customers, n), ProductId: among(products, n), stars: among(5, n) }));
  await fill(Order, customers, (n) => ({ CustomerId: n, AddressId: n }));
  await fill(OrderItem, 3 * customers, (n) => ({ OrderId: among(customers, n), ProductId: among(products, n), price: n }));
  await sequelize.close();
  console.log(`Sequelize ${Sequelize.version}`);
}

function serve(port) {
  http.createServer(answer).listen(port, '127.0.0.1');
}

const [command, ...numbers] = process.argv.slice(2);
({ create, serve })[command](...numbers.map(Number));
